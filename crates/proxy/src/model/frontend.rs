//! Writes the HTTP frontend of the configuration.

use std::fmt::{self, Write as _};

use super::build::IDLE_CLOSE;
use super::config::{HTTP_PORT, HTTPS_PORT, Inputs, quoted};
use super::forwarding::{self, CLAIMS_HTTPS, IS_TRUSTED};
use super::groups::{CLOSED, Kind, UNKNOWN};
use super::tags::Wire;
use super::{Limits, Settings};

/// The query is omitted, because it often contains secrets. HAProxy escapes the control characters in the other fields.
const LOG_FORMAT: &str = "client=%ci for=%[var(txn.claimed)] method=%HM host=%hr path=%HPO status=%ST bytes=%B ms=%Ta \
    backend=%b instance=%si:%sp end=%ts";

impl Inputs<'_> {
    /// Whether TLS clients are offered HTTP/2. gRPC works with nothing else.
    pub(super) fn offers_http2(&self) -> bool {
        let by_default = || {
            self.build.can_prevent_repeats()
                || self.site.backends.values().any(|one| one.has_wire(Wire::Http2))
        };
        self.settings.certificate.is_some() && self.extras.preferences.http2.unwrap_or_else(by_default)
    }

    pub(super) fn write_frontend(&self, text: &mut String) -> fmt::Result {
        let Self { site, settings, extras, .. } = self;
        let trusted = &extras.preferences.trusted_proxies;
        self.write_defaults(text)?;
        writeln!(text, "\nfrontend http:")?;
        self.write_listeners(text)?;
        forwarding::write_trust(text, trusted)?;
        if extras.preferences.logs_requests {
            writeln!(text, "    log stdout format raw local0 info\n    option dontlognull")?;
            writeln!(text, "    capture request header host len 255\n    log-format '{LOG_FORMAT}'")?;
            writeln!(
                text,
                "    http-request set-var(txn.claimed) req.hdr_ip(x-forwarded-for,-1) if {IS_TRUSTED}"
            )?;
        }
        if let Some(acme) = &extras.acme {
            acme.write(text, settings)?;
        }
        if settings.certificate.is_some() && settings.only_https {
            redirect(text, settings, !trusted.is_empty())?;
        }
        if settings.resends {
            writeln!(text, "    http-request disable-l7-retry unless METH_GET")?;
        }
        site.lookups.write_port(text)?;
        forwarding::write_origin(text, settings, !trusted.is_empty())?;
        self.write_routes(text)
    }

    fn write_defaults(&self, text: &mut String) -> fmt::Result {
        let Self { settings, limits, build, .. } = self;
        let Limits { connect, client, server, .. } = limits;
        let resend = if settings.resends { " empty-response" } else { "" };
        let idle_close =
            if build.has_idle_close { format!("option {IDLE_CLOSE}\n    ") } else { String::new() };
        // `static-rr` would rebuild a table in quadratic time whenever a server is enabled or disabled.
        write!(
            text,
            "\ndefaults\n    \
         mode http\n    \
         balance roundrobin\n    \
         option forwardfor\n    \
         {idle_close}\
         option redispatch 1\n    \
         retries 3\n    \
         retry-on conn-failure{resend}\n    \
         timeout connect {connect}\n    \
         timeout client {client}\n    \
         timeout server {server}\n    \
         timeout tunnel 1h\n    \
         timeout http-keep-alive 10s\n    \
         timeout http-request 10s\n    \
         http-error status 503 content-type text/plain string \"No healthy instance of this service answers.\\n\"\n"
        )
    }

    fn write_listeners(&self, text: &mut String) -> fmt::Result {
        let settings = self.settings;
        let header = if settings.accept_proxy { " accept-proxy" } else { "" };
        self.write_binds(text, settings.http_port, header)?;
        let Some(certificate) = &settings.certificate else { return Ok(()) };
        // The first certificate is the default for clients that name no host.
        let issued = self
            .extras
            .acme
            .as_ref()
            .and_then(|acme| acme.directory.as_ref())
            .filter(|directory| *directory != certificate);
        let paths: String =
            [certificate].into_iter().chain(issued).map(|path| format!(" crt {}", quoted(path))).collect();
        let protocols = if self.offers_http2() { "h2,http/1.1" } else { "http/1.1" };
        self.write_binds(text, settings.https_port, &format!(" ssl{paths} alpn {protocols}{header}"))
    }

    /// Writes the rules that end the frontend, and the backends for requests that reach no service.
    fn write_routes(&self, text: &mut String) -> fmt::Result {
        let mut preferred = String::new();
        for (direct, (main, condition)) in self.direct_backends(Kind::Http { strip: 0 }) {
            writeln!(
                preferred,
                "    use_backend {direct} if {{ var(txn.backend) -m str {main} }} {condition}"
            )?;
        }
        self.site.lookups.write(text, &quoted(&self.process.map), &preferred)?;
        write!(
            text,
            "    default_backend {UNKNOWN}\n\
         \nbackend {UNKNOWN}\n    \
         http-request return status 404 content-type text/plain string \"No service has this name.\\n\"\n\
         \nbackend {CLOSED}\n    \
         http-request return status 403 content-type text/plain string \"This service is closed. The proxy's log has the reason.\\n\"\n"
        )
    }
}

/// Writes the rules that redirect HTTP to HTTPS. HAProxy builds the new URL from the `Host` header, so the
/// port in that header is replaced first.
fn redirect(text: &mut String, settings: &Settings, has_trusted: bool) -> fmt::Result {
    const REPLACE: &str = "    http-request replace-header host";
    const WITH_PORT: &str = "'^(.+):[0-9]+$'";
    let behind_tls = if has_trusted { format!(" || {IS_TRUSTED} {CLAIMS_HTTPS}") } else { String::new() };
    let if_plain = format!("unless {{ ssl_fc }}{behind_tls}");
    let port = settings.https_port;
    if port == HTTPS_PORT {
        writeln!(text, r"{REPLACE} {WITH_PORT} '\1' {if_plain}")?;
    } else if settings.http_port == HTTP_PORT {
        writeln!(text, r"{REPLACE} {WITH_PORT} '\1' {if_plain}")?;
        writeln!(text, r"{REPLACE} '^(.+)$' '\1:{port}' {if_plain}")?;
    } else {
        // A request without a port was sent to port 80 of a load balancer or port mapping, which presumably
        // forwards port 443 too. Its header stays as it is.
        writeln!(text, r"{REPLACE} {WITH_PORT} '\1:{port}' {if_plain}")?;
    }
    writeln!(text, "    http-request redirect scheme https {if_plain}")
}
