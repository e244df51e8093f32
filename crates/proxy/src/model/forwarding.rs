//! Writes the rules for the headers that tell a service about its client.

use std::fmt::{self, Write as _};

use super::Settings;

/// The condition that the sender of a request is a trusted proxy.
pub(super) const IS_TRUSTED: &str = "{ var(txn.trusted) -m found }";
pub(super) const CLAIMS_HTTPS: &str = "{ req.hdr(x-forwarded-proto) -i https }";
const SET: &str = "    http-request set-header";
/// The beginnings of the headers from which frameworks take the client's address or URL.
const CLAIMS: [&str; 10] = [
    "cf-connecting-ip",
    "client-ip",
    "fastly-client-ip",
    "forwarded",
    "true-client-ip",
    "x-client-ip",
    "x-cluster-client-ip",
    "x-forwarded",
    "x-original-forwarded",
    "x-real-ip",
];

/// Writes the frontend's rules that make [`IS_TRUSTED`] true.
pub(super) fn write_trust(text: &mut String, trusted: &[String]) -> fmt::Result {
    // A line may have at most 64 words.
    for networks in trusted.chunks(32) {
        writeln!(
            text,
            "    http-request set-var(txn.trusted) bool(true) if {{ src {} }}",
            networks.join(" ")
        )?;
    }
    Ok(())
}

/// Sets `X-Forwarded-Proto` and `X-Forwarded-Port`. With `has_trusted`, those of a trusted proxy stay. Values that are
/// the same for all requests are written as constants, to avoid a lookup per request.
pub(super) fn write_origin(text: &mut String, settings: &Settings, has_trusted: bool) -> fmt::Result {
    let mut set = |name: &str, value: &str, exception: Option<&str>| {
        let kept = has_trusted.then(|| format!("{IS_TRUSTED} {{ req.hdr(X-Forwarded-{name}) -m found }}"));
        let exceptions: Vec<&str> = exception.into_iter().chain(kept.as_deref()).collect();
        let unless = if exceptions.is_empty() { "" } else { " unless " };
        writeln!(text, "{SET} X-Forwarded-{name} {value}{unless}{}", exceptions.join(" || "))
    };
    if has_trusted {
        set("Port", "443", Some(&format!("!{IS_TRUSTED} || !{CLAIMS_HTTPS}")))?;
    }
    if settings.certificate.is_some() {
        set("Proto", "http", Some("{ ssl_fc }"))?;
        set("Proto", "https", Some("!{ ssl_fc }"))?;
    } else {
        set("Proto", "http", None)?;
    }
    if settings.certificate.is_some() || settings.accept_proxy {
        set("Port", "%[dst_port]", None)
    } else {
        set("Port", &settings.http_port.to_string(), None)
    }
}

/// CGI and its successors do not distinguish an underscore from a hyphen.
fn spellings(name: &str) -> Vec<String> {
    let Some((first, rest)) = name.split_once('-') else { return vec![name.to_owned()] };
    spellings(rest)
        .iter()
        .flat_map(|rest| ['-', '_'].map(|separator| format!("{first}{separator}{rest}")))
        .collect()
}

/// Writes a backend's rules that replace the claims of an untrusted sender. HAProxy appends `X-Forwarded-For` afterwards.
pub(super) fn write_replacement(text: &mut String, settings: &Settings) -> fmt::Result {
    for start in CLAIMS.into_iter().flat_map(spellings).chain(["x-forwarded_".to_owned()]) {
        // A trusted proxy sets only the spellings with hyphens, and passes on the others from its client.
        let condition = if start.contains('_') { String::new() } else { format!(" unless {IS_TRUSTED}") };
        writeln!(text, "    http-request del-header {start} -m beg{condition}")?;
    }
    write_origin(text, settings, true)?;
    writeln!(
        text,
        "{SET} X-Forwarded-Host %[req.fhdr(host)] unless {{ req.hdr(x-forwarded-host) -m found }}"
    )?;
    // Many load balancers append to `X-Forwarded-For`, and pass on the client's `X-Real-IP`.
    writeln!(text, "{SET} X-Real-IP %[src]")?;
    writeln!(
        text,
        "{SET} X-Real-IP %[req.hdr_ip(x-forwarded-for,-1)] if {{ req.hdr_ip(x-forwarded-for,-1) -m found }}"
    )
}
