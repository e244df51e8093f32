//! Address templates of hashicorp/go-sockaddr, which Consul accepts in `-bind`, `-client` and `-advertise`:
//! `{{ GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address" }}`.
//!
//! All functions that list, filter, sort and print addresses are supported. Unsupported ones (`math`, Go's
//! loops and conditionals) are rejected with an error that names them.
//!
//! There are three differences from go-sockaddr. A filter value such as `a|b` matches either alternative, in
//! `exclude` as well as in `include`. The flag `down` matches every interface that is not `up`. `sort` is
//! stable, so equal addresses keep the kernel's order.

mod list;
mod read;
mod token;

use self::list::List;
use super::Facts;

/// Maximum template length. Templates in practice are at most 200 bytes long.
pub const TEMPLATE_BYTES_MAX: usize = 4096;

/// An error from parsing or evaluating a template.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// Longer than [`TEMPLATE_BYTES_MAX`].
    #[error("the template is {0} bytes long; the limit is {TEMPLATE_BYTES_MAX}")]
    TooLong(usize),
    /// `{{` without `}}`, a quote that is not closed, and the like.
    #[error("{0}")]
    Syntax(String),
    /// Not a function of go-sockaddr, or an unsupported one.
    #[error(
        "there is no function `{0}`; use one of GetPrivateIP, GetPrivateIPs, GetPublicIP, GetPublicIPs, GetInterfaceIP, \
         GetInterfaceIPs, GetAllInterfaces, GetDefaultInterfaces, GetPrivateInterfaces, GetPublicInterfaces, include, \
         exclude, sort, unique, limit, offset, attr or join"
    )]
    Unknown(String),
    /// An invalid argument.
    #[error("{function}: {reason}")]
    Argument { function: &'static str, reason: String },
    /// The pipeline yields a list of interfaces, which cannot be printed.
    #[error("the result is a list of interfaces, not a string: append `| attr \"address\"`")]
    NoText,
    /// `GetDefaultInterfaces` on a machine without a default route.
    #[error("this machine has no default route, which GetDefaultInterfaces needs")]
    NoDefaultRoute,
    /// `offset` beyond the end.
    #[error("offset {offset} is out of range: there are {count} addresses")]
    Offset {
        offset: i64,
        /// Number of addresses.
        count: usize,
    },
}

/// A parsed template.
#[derive(Debug)]
pub struct Template(Vec<Part>);

#[derive(Debug)]
enum Part {
    Text(String),
    Addresses(List),
}

/// Parses a template. Text outside the braces is kept verbatim.
///
/// # Errors
/// Fails if the template is invalid. The error names the offending part.
pub fn parse(text: &str) -> Result<Template, TemplateError> {
    if text.len() > TEMPLATE_BYTES_MAX {
        return Err(TemplateError::TooLong(text.len()));
    }
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, behind)) = rest.split_once("{{") {
        let action = token::action(behind)?;
        let before = if action.trims_before { before.trim_end() } else { before };
        parts.push(Part::Text(before.to_owned()));
        parts.push(Part::Addresses(read::list(&action.tokens)?));
        rest = if action.trims_behind { action.rest.trim_start() } else { action.rest };
    }
    parts.push(Part::Text(rest.to_owned()));
    Ok(Template(parts))
}

impl Template {
    /// Expands the template on a machine with these facts.
    ///
    /// # Errors
    /// Fails if a function needs a missing default route, or an offset is out of range.
    pub fn expand(&self, facts: &Facts) -> Result<String, TemplateError> {
        let mut result = String::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => result.push_str(text),
                Part::Addresses(list) => result.push_str(&list.text(facts)?),
            }
        }
        Ok(result)
    }
}

/// Parses and expands `text` on a machine with these facts. Text outside the braces is kept verbatim.
///
/// # Errors
/// Fails like [`parse`] and [`Template::expand`].
pub fn expand(text: &str, facts: &Facts) -> Result<String, TemplateError> {
    parse(text)?.expand(facts)
}

#[cfg(test)]
mod tests {
    use super::{TEMPLATE_BYTES_MAX, expand, parse};
    use crate::address::Facts;
    use crate::address::tests::facts;

    fn machine() -> Facts {
        let mut facts = facts(&[
            "lo 127.0.0.1/8 loopback",
            "lo ::1/128 loopback",
            "eth0 10.0.0.7/24",
            "eth0 fd00::7/64",
            "eth0 fe80::7/64",
            "eth1 192.168.1.7/16",
            "eth1 10.9.0.7/30",
            "docker0 172.17.0.1/16",
            "wan0 8.8.4.7/24",
            "old0 10.3.0.1/24 down",
        ]);
        facts.default_interface = Some("eth1".to_owned());
        facts
    }

    #[track_caller]
    fn gives(template: &str, expected: &str) {
        assert_eq!(expand(template, &machine()).unwrap(), expected, "{template}");
    }

    #[test]
    fn functions_without_a_pipeline_yield_addresses() {
        gives("10.0.0.1", "10.0.0.1");
        gives("{{ GetPrivateIP }}", "192.168.1.7");
        gives("{{GetPrivateIP}}", "192.168.1.7");
        gives("{{ GetPublicIP }}", "8.8.4.7");
        gives("{{ GetPublicIPs }}", "8.8.4.7");
        gives("{{ GetInterfaceIP \"eth0\" }}", "10.0.0.7");
        gives("{{ GetInterfaceIP `eth1` }}", "192.168.1.7");
        gives("{{ GetInterfaceIPs \"eth0\" }}", "10.0.0.7 fd00::7 fe80::7");
        gives("{{ GetInterfaceIP \"eth7\" }}", "");
        gives("127.0.0.1 {{ GetInterfaceIP \"docker0\" }}", "127.0.0.1 172.17.0.1");
        gives(" a {{- GetInterfaceIP \"docker0\" -}} b", " a172.17.0.1b");
        gives("{{ GetPrivateIPs }}", "192.168.1.7 172.17.0.1 10.0.0.7 10.3.0.1 10.9.0.7 fd00::7");
    }

    #[test]
    fn templates_from_consul_configurations_work() {
        gives(r#"{{ GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address" }}"#, "10.9.0.7");
        gives(
            r#"{{ GetAllInterfaces | include "network" "10.0.0.0/8" | sort "-address" | attr "address" }}"#,
            "10.9.0.7",
        );
        gives(
            r#"{{ GetAllInterfaces | include "name" "^eth" | include "flags" "forwardable|up" | include "type" "ipv4" | attr "address" }}"#,
            "10.0.0.7",
        );
        gives(
            r#"{{ GetDefaultInterfaces | include "type" "IPv4" | limit 1 | join "address" " " }}"#,
            "192.168.1.7",
        );
        gives(r#"{{ GetDefaultInterfaces | attr "name" }}"#, "eth1");
        gives(
            r#"{{ GetPrivateInterfaces | exclude "type" "ipv6" | exclude "name" "docker" | join "address" " " }} {{ GetAllInterfaces | include "flags" "loopback" | join "address" " " }}"#,
            "192.168.1.7 10.9.0.7 10.0.0.7 127.0.0.1 ::1",
        );
        gives(
            r#"{{ GetAllInterfaces | include "name" "eth0|lo" | exclude "flags" "link-local unicast" | join "address" " " }}"#,
            "127.0.0.1 ::1 10.0.0.7 fd00::7",
        );
        gives(r#"{{ GetPublicInterfaces | include "type" "IPv6" | sort "-address" | attr "address" }}"#, "");
        gives(
            r#"{{ GetAllInterfaces | include "rfc" "1918" | sort "size,name" | attr "address" }}"#,
            "172.17.0.1",
        );
        gives(r#"{{ GetAllInterfaces | include "size" "30" | attr "network" }}"#, "10.9.0.4");
        gives(
            r#"{{ GetAllInterfaces | include "name" "eth" | unique "name" | join "name" "," }}"#,
            "eth0,eth1",
        );
        gives(r#"{{ GetAllInterfaces | include "name" "eth" | offset -1 | attr "string" }}"#, "10.9.0.7/30");
        gives(r#"{{ attr "address" (GetAllInterfaces | include "name" "eth1") }}"#, "192.168.1.7");
        gives(r#"{{ . | include "address" "^10[.]9[.]" | attr "mask_bits" }}"#, "30");
    }

    #[track_caller]
    fn refused(template: &str, part: &str) {
        let error = expand(template, &machine()).unwrap_err().to_string();
        assert!(error.contains(part), "{template}: {error}");
    }

    #[test]
    fn errors_name_the_offending_part() {
        refused("{{ GetMyIP }}", "no function `GetMyIP`");
        refused(r#"{{ GetAllInterfaces | math "address" "+1" | attr "address" }}"#, "no function `math`");
        refused("{{ range GetAllInterfaces }}x{{ end }}", "no function `range`");
        refused("{{ GetPrivateIP", "`}}`");
        refused("{{ }}", "a function is missing");
        refused(r#"{{ GetInterfaceIP "eth0 }}"#, "quote");
        refused("{{ GetInterfaceIP }}", "GetInterfaceIP: ");
        refused("{{ GetPrivateIP \"x\" }}", "GetPrivateIP: ");
        refused("{{ GetAllInterfaces }}", "attr");
        refused("{{ GetPrivateIP | attr \"address\" }}", "attr: ");
        refused("{{ attr \"address\" }}", "attr: ");
        refused(r#"{{ GetAllInterfaces | include "colour" "red" | attr "address" }}"#, "colour");
        refused(r#"{{ GetAllInterfaces | include "network" "10/8" | attr "address" }}"#, "10/8");
        refused(r#"{{ GetAllInterfaces | include "name" "(" | attr "address" }}"#, "(");
        refused(r#"{{ GetAllInterfaces | include "rfc" "1" | attr "address" }}"#, "RFC 1");
        refused(r#"{{ GetAllInterfaces | include "flags" "fast" | attr "address" }}"#, "fast");
        refused(r#"{{ GetAllInterfaces | include "type" "ipx" | attr "address" }}"#, "ipx");
        refused(r#"{{ GetAllInterfaces | sort "colour" | attr "address" }}"#, "colour");
        refused(r#"{{ GetAllInterfaces | attr "colour" }}"#, "colour");
        refused(r#"{{ GetAllInterfaces | limit "x" | attr "address" }}"#, "limit: ");
        refused(r#"{{ GetAllInterfaces | offset 99 | attr "address" }}"#, "offset 99");
        refused(&format!("{{{{ {} }}}}", "(".repeat(100)), "brackets");
        refused(&" ".repeat(TEMPLATE_BYTES_MAX + 1), "bytes");
        let nowhere = Facts { default_interface: None, ..machine() };
        let template = parse("{{ GetDefaultInterfaces | attr \"name\" }}").unwrap();
        assert!(template.expand(&nowhere).unwrap_err().to_string().contains("no default route"));
    }
}
