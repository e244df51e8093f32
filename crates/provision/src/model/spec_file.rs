//! Reads and writes `corediscover.yaml`, the spec file with a cluster's settings. Its keys and values match
//! the flags.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

use super::binary::Binary;
use super::draft::Draft;
use super::etcd::Etcd;
use super::format::Format;
use super::render::{RenderError, render};
use super::spec::{DnsPort, Spec};
use super::system::System;
use super::yaml::{Kind, Node, Type, parse, quoted, second_document};

/// Maximum size of a spec file in bytes. Valid files are far smaller.
pub const SPEC_FILE_BYTES_MAX: usize = 64 << 10;
/// All keys, in the order in which [`print()`] writes them.
const NAMES: [&str; 35] = [
    "servers",
    "etcd",
    "etcd_ca",
    "etcd_cert",
    "etcd_key",
    "etcd_user_file",
    "discovery",
    "join",
    "encrypt_file",
    "secure",
    "fleet",
    "proxy",
    "scheduler",
    "signers",
    "network",
    "network_range",
    "network_block_prefix",
    "network_max_machines",
    "network_port",
    "network_mtu",
    "acme_domain",
    "acme_email",
    "acme_directory",
    "binary",
    "datacenter",
    "domain",
    "advertise",
    "node",
    "dns_port",
    "client",
    "oldest_systemd",
    "retry_join_wan",
    "advertise_wan",
    "translate_wan_addrs",
    "primary_datacenter",
];

/// Quotes that word processors put in place of `"` and `'`.
const CURLY_QUOTES: [char; 6] = ['“', '”', '„', '‘', '’', '‚'];

/// A syntax or validation error in a spec file, with its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {reason}")]
pub struct SpecFileError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The column number, starting at 1.
    pub column: usize,
    pub reason: String,
}

impl SpecFileError {
    fn at(node: &Node, reason: impl fmt::Display) -> Self {
        Self { line: node.line, column: node.column, reason: reason.to_string() }
    }
}

/// Whether `key` is a valid spec file key. `-` is accepted in place of `_`.
pub(super) fn is_setting(key: &str) -> bool {
    NAMES.contains(&key.trim().to_ascii_lowercase().replace('-', "_").as_str())
}

/// Parses a spec file.
///
/// # Errors
/// If the file is invalid. The error includes the position.
pub fn read(text: &str) -> Result<Draft, SpecFileError> {
    if text.len() > SPEC_FILE_BYTES_MAX {
        let reason = format!("a spec file must not exceed {SPEC_FILE_BYTES_MAX} bytes");
        return Err(SpecFileError { line: 1, column: 1, reason });
    }
    // Text copied from web pages may contain non-breaking spaces, which YAML does not treat as whitespace.
    let text = &text.replace('\u{a0}', " ");
    let root = parse(text).map_err(|fault| SpecFileError {
        line: fault.line,
        column: fault.column,
        reason: fault.reason,
    })?;
    if let Some(line) = second_document(text) {
        let reason = "a spec file may contain only one YAML document: remove this `---`".to_owned();
        return Err(SpecFileError { line, column: 1, reason });
    }
    let mut draft = Draft::default();
    let Some(root) = root.filter(|root| root.scalar_type() != Some(Type::Null)) else {
        return Ok(draft);
    };
    if !matches!(root.kind, Kind::Map { .. }) {
        return Err(SpecFileError::at(
            &root,
            "a spec file must have one setting per line, such as `servers: 3`",
        ));
    }
    let mut seen: Vec<String> = Vec::new();
    for (key, value) in root.entries() {
        let spelled = key.text().unwrap_or_default();
        // The flags have the same names with `-`.
        let name = spelled.trim().to_ascii_lowercase().replace('-', "_");
        if seen.contains(&name) {
            return Err(SpecFileError::at(key, format_args!("`{name}` is set twice: keep one of them")));
        }
        set(&mut draft, &name, value).unwrap_or_else(|| {
            let names = NAMES.join(", ");
            Err(SpecFileError::at(key, format_args!("unknown setting `{spelled}`: use one of {names}")))
        })?;
        seen.push(name);
    }
    Ok(draft)
}

/// Parses one setting in the form `NAME=VALUE`, for a flag.
///
/// # Errors
/// If the syntax, the name or the value is invalid.
pub fn read_one(text: &str) -> Result<Draft, String> {
    let form = "write it as NAME=VALUE, for example dns-port=8600";
    let (name, value) = text.split_once('=').ok_or(form)?;
    if value.trim().is_empty() || text.contains(char::is_control) {
        return Err(form.to_owned());
    }
    read(&format!("{}: {}", quoted(name), quoted(value))).map_err(|error| error.reason)
}

/// Applies the setting `name` to `draft`. Returns `None` if there is no such setting.
fn set(draft: &mut Draft, name: &str, value: &Node) -> Option<Result<(), SpecFileError>> {
    Some(match name {
        "servers" => one(value, &mut draft.servers),
        "etcd" => many(value, &mut draft.etcd),
        "etcd_ca" => one(value, &mut draft.etcd_files.ca),
        "etcd_cert" => one(value, &mut draft.etcd_files.cert),
        "etcd_key" => one(value, &mut draft.etcd_files.key),
        "etcd_user_file" => one(value, &mut draft.etcd_user),
        "discovery" => one(value, &mut draft.discovery),
        "join" => many(value, &mut draft.join),
        "encrypt_file" => one(value, &mut draft.encrypt_file),
        "secure" => truth(value, &mut draft.secure),
        "fleet" => truth(value, &mut draft.fleet),
        "proxy" => truth(value, &mut draft.proxy),
        "scheduler" => truth(value, &mut draft.scheduler),
        "signers" => many(value, &mut draft.signers),
        "network" => truth(value, &mut draft.network.enabled),
        "network_range" => one(value, &mut draft.network.shared.range),
        "network_block_prefix" => one(value, &mut draft.network.shared.block_prefix),
        "network_max_machines" => one(value, &mut draft.network.shared.max_machines),
        "network_port" => one(value, &mut draft.network.shared.port),
        "network_mtu" => one(value, &mut draft.network.mtu),
        "acme_domain" => many(value, &mut draft.acme.domains),
        "acme_email" => one(value, &mut draft.acme.email),
        "acme_directory" => one(value, &mut draft.acme.directory),
        "binary" => binary(value, &mut draft.binary),
        "datacenter" => one(value, &mut draft.datacenter),
        "domain" => one(value, &mut draft.domain),
        "advertise" => one(value, &mut draft.advertise),
        "node" => one(value, &mut draft.node),
        "dns_port" => one(value, &mut draft.dns_port),
        "client" => many(value, &mut draft.client),
        "oldest_systemd" => one(value, &mut draft.systemd),
        "retry_join_wan" => many(value, &mut draft.wan.join),
        "advertise_wan" => one(value, &mut draft.wan.advertise),
        "translate_wan_addrs" => truth(value, &mut draft.wan.translate),
        "primary_datacenter" => one(value, &mut draft.wan.primary),
        _ => return None,
    })
}

/// The text of a single value, without quotes.
fn text_of(node: &Node) -> Result<&str, SpecFileError> {
    match node.text() {
        Some(text) => Ok(text.trim().trim_matches(CURLY_QUOTES).trim()),
        None if matches!(node.kind, Kind::Alias) => {
            Err(SpecFileError::at(node, "YAML aliases (`*`) are not supported: write the value itself"))
        }
        None => Err(SpecFileError::at(node, "a single value is expected here")),
    }
}

/// Parses a value as its flag would, with or without quotes. An empty value leaves the setting unset.
fn one<T: FromStr<Err: fmt::Display>>(node: &Node, target: &mut Option<T>) -> Result<(), SpecFileError> {
    let text = text_of(node)?;
    if node.scalar_type() != Some(Type::Null) {
        *target = Some(text.parse().map_err(|error| SpecFileError::at(node, error))?);
    }
    Ok(())
}

/// Parses one source of the binary, or a list with one entry for each architecture.
fn binary(node: &Node, target: &mut Option<Binary>) -> Result<(), SpecFileError> {
    if !matches!(node.kind, Kind::List { .. }) {
        return one(node, target);
    }
    for item in node.items() {
        let mut entry: Option<Binary> = None;
        one(item, &mut entry)?;
        *target = match (target.take(), entry) {
            (Some(known), Some(entry)) => {
                Some(known.and(entry).map_err(|error| SpecFileError::at(item, error))?)
            }
            (known, entry) => known.or(entry),
        };
    }
    Ok(())
}

/// Parses a boolean in any of YAML's spellings.
fn truth(node: &Node, target: &mut Option<bool>) -> Result<(), SpecFileError> {
    let text = text_of(node)?;
    let is_one_of = |words: &[&str]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_one_of(&["true", "yes", "on", "y"]) {
        *target = Some(true);
    } else if is_one_of(&["false", "no", "off", "n"]) {
        *target = Some(false);
    } else if node.scalar_type() != Some(Type::Null) {
        return Err(SpecFileError::at(node, format_args!("`{text}` is neither true nor false")));
    }
    Ok(())
}

/// Parses a list of values, or one string with commas as on the command line.
fn many<T: FromStr<Err: fmt::Display>>(node: &Node, target: &mut Vec<T>) -> Result<(), SpecFileError> {
    if matches!(node.kind, Kind::Map { .. }) {
        return Err(SpecFileError::at(node, "a list is expected here"));
    }
    let is_list = matches!(node.kind, Kind::List { .. });
    let items = if is_list { node.items() } else { std::slice::from_ref(node) };
    for item in items {
        let parts = text_of(item)?.split(',').map(str::trim).filter(|part| !part.is_empty());
        for part in parts.filter(|_| item.scalar_type() != Some(Type::Null)) {
            target.push(part.parse().map_err(|error| SpecFileError::at(item, error))?);
        }
    }
    Ok(())
}

#[derive(Serialize)]
struct Values {
    servers: u8,
    etcd: Vec<String>,
    etcd_ca: Option<String>,
    etcd_cert: Option<String>,
    etcd_key: Option<String>,
    etcd_user_file: Option<String>,
    discovery: Option<String>,
    join: Vec<String>,
    encrypt_file: Option<String>,
    secure: bool,
    fleet: bool,
    proxy: bool,
    scheduler: bool,
    signers: Vec<String>,
    binary: Vec<String>,
    /// Whether to write `binary` as a list.
    per_architecture: bool,
    datacenter: String,
    domain: String,
    advertise: String,
    node: &'static str,
    /// Whether to write the port. The default is omitted, because it depends on the format and the file is
    /// shared by all formats.
    says_dns_port: bool,
    dns_port: u16,
    client: Vec<String>,
    /// Whether to write the version of systemd; like the port, its default depends on the format.
    says_systemd: bool,
    systemd: u32,
    /// The lines with the WAN settings.
    wan: String,
    /// The lines with the container network's settings.
    network: String,
    /// The lines with the ACME settings.
    acme: String,
}

/// Formats `spec` as a spec file, with a comment for each setting. `format` is the format that the spec was
/// built for.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn print(spec: &Spec, format: Format) -> Result<String, RenderError> {
    let (etcd, discovery, join) = match &spec.etcd {
        Etcd::Given { endpoints, .. } => {
            (endpoints.iter().map(ToString::to_string).collect(), None, Vec::new())
        }
        Etcd::Local { discovery } => (Vec::new(), discovery.as_ref().map(ToString::to_string), Vec::new()),
        Etcd::Absent { join } => (Vec::new(), None, join.iter().map(ToString::to_string).collect()),
    };
    let tls = spec.etcd.tls();
    let identity = tls.and_then(|tls| tls.identity.as_ref());
    render(
        "spec-file",
        &Values {
            servers: spec.servers.count(),
            etcd,
            etcd_ca: tls.map(|tls| tls.ca.to_string()),
            etcd_cert: identity.map(|(cert, _)| cert.to_string()),
            etcd_key: identity.map(|(_, key)| key.to_string()),
            etcd_user_file: spec.etcd_user.as_ref().map(ToString::to_string),
            discovery,
            join,
            encrypt_file: spec.encrypt_file.as_ref().map(ToString::to_string),
            secure: spec.secure,
            fleet: spec.fleet,
            proxy: spec.proxy,
            scheduler: spec.scheduler,
            signers: spec.signers.iter().map(ToString::to_string).collect(),
            binary: spec.binary.entries(),
            per_architecture: matches!(spec.binary, Binary::PerArchitecture(_)),
            datacenter: spec.datacenter.to_string(),
            domain: spec.domain.as_str().to_owned(),
            advertise: quoted(&spec.address.to_string()),
            node: spec.node.word(),
            says_dns_port: spec.dns_port != DnsPort::usual(spec.systemd, System::default()),
            dns_port: spec.dns_port.number(),
            client: spec.client.iter().map(ToString::to_string).collect(),
            says_systemd: spec.systemd != format.usual_systemd(spec.fleet),
            systemd: spec.systemd.number(),
            wan: spec.wan.text(),
            network: spec.network.text(),
            acme: spec.acme.text(),
        },
    )
}

#[cfg(test)]
mod tests {
    use super::{print, read, read_one};
    use crate::model::Spec;
    use crate::model::draft::Draft;
    use crate::model::format::Format;

    #[test]
    fn values_can_be_written_in_every_yaml_style() {
        let draft = read(
            "servers: 5\nfleet: false\netcd: http://a:2379,http://b:2379\nclient:\n- 127.0.0.1\n- \"::1\"\n\
             dns_port: \"53\"\ndatacenter: ams\ndomain:\n",
        )
        .unwrap();
        assert_eq!(draft.servers, Some("5".parse().unwrap()));
        assert_eq!((draft.fleet, draft.etcd.len(), draft.client.len()), (Some(false), 2, 2));
        assert_eq!(draft.dns_port, Some("53".parse().unwrap()));
        assert_eq!(draft.domain, None);
        assert_eq!(read("# nothing\n\n").unwrap(), Draft::default());
    }

    #[test]
    fn tolerates_case_line_endings_bom_and_curly_quotes() {
        let wanted =
            read("servers: 5\nfleet: false\ndns_port: 53\nclient: [127.0.0.1, '::1']\nnode: machine-id\n");
        let wanted = wanted.unwrap();
        assert_eq!((wanted.fleet, wanted.client.len()), (Some(false), 2));
        for text in [
            "\u{feff}servers: 5\r\nfleet: no\r\ndns-port: 53\r\nclient: 127.0.0.1,::1\r\nnode: machine-id\r\n",
            "---\nServers: \" 5 \"\nFLEET: Off\nDNS_PORT: 53 # for CoreOS\nclient: 127.0.0.1, ::1,\nnode: \"machine-id\"\n...\n",
            "servers:\u{a0}5\nfleet: “false”\ndns-port: ‘53’\nclient:\n  - 127.0.0.1,::1\n  -\nnode: “machine-id”\n",
            "{\"servers\": 5, \"fleet\": false, \"dns_port\": 53, \"client\": [\"127.0.0.1\", \"::1\"], \"node\": \"machine-id\"}",
            "servers: 5\rfleet: n\rdns_port: 53\rclient: 127.0.0.1,::1\rnode: machine-id\r",
        ] {
            assert_eq!(read(text).map_err(|error| error.to_string()), Ok(wanted.clone()), "{text:?}");
        }
    }

    #[test]
    fn printed_spec_round_trips() {
        let join = Draft {
            join: vec!["10.0.0.1".parse().unwrap(), "fd00::1".parse().unwrap()],
            servers: Some("1".parse().unwrap()),
            ..Draft::default()
        };
        let full = read(
            "servers: 5\nnode: machine-id\nadvertise: public\ndomain: corp.example\nclient: 127.0.0.1,::1\n\
             oldest_systemd: 250\nproxy: yes\nsecure: yes\n",
        );
        let closed = read(
            "etcd: https://a,https://b\netcd_ca: /etc/etcd/ca.pem\netcd_cert: /etc/etcd/c.pem\netcd_key: /etc/etcd/k.pem\n\
             etcd_user_file: /etc/etcd/user\nencrypt_file: /etc/corediscover/key\n",
        );
        let template = r#"{{ GetAllInterfaces | include "name" "^eth\\d$" | attr `address` }}"#;
        let templated = Draft { advertise: Some(template.parse().unwrap()), ..Draft::default() };
        for draft in [Draft::default(), join, full.unwrap(), closed.unwrap(), templated] {
            let spec: Spec = draft.into_spec(Format::CloudConfig).unwrap();
            let text = print(&spec, Format::CloudConfig).unwrap();
            let again = read(&text).map_err(|error| format!("{error}\n{text}")).unwrap();
            assert_eq!(again.into_spec(Format::CloudConfig).unwrap(), spec, "{text}");
        }
    }

    #[test]
    fn prints_dns_port_only_if_it_differs_from_the_default() {
        for (format, fleet) in
            Format::ALL.map(|format| (format, None)).into_iter().chain([(Format::Units, Some(true))])
        {
            let spec = Draft { fleet, ..Draft::default() }.into_spec(format).unwrap();
            let draft = read(&print(&spec, format).unwrap()).unwrap();
            assert_eq!(draft.dns_port, None, "{format:?}");
            // Otherwise the resolver of the last CoreOS release could not query the agent.
            assert_eq!(draft.into_spec(Format::CloudConfig).unwrap().dns_port.number(), 53, "{format:?}");
        }
        let own = Draft { dns_port: Some("5353".parse().unwrap()), ..Draft::default() };
        let spec = own.clone().into_spec(Format::CloudInit).unwrap();
        assert_eq!(read(&print(&spec, Format::CloudInit).unwrap()).unwrap().dns_port, own.dns_port);
    }

    #[test]
    fn parses_a_single_setting_from_a_flag() {
        for (text, file) in [
            ("dns-port=53", "dns_port: 53"),
            ("domain = corp.example", "domain: corp.example"),
            ("client=127.0.0.1,::1", "client: [127.0.0.1, '::1']"),
            ("fleet=no", "fleet: false"),
        ] {
            assert_eq!(read_one(text).unwrap(), read(file).unwrap(), "{text}");
        }
        for (text, part) in [
            ("dns-port", "NAME=VALUE"),
            ("dns-port=", "NAME=VALUE"),
            ("dns-port=x", "not a valid port"),
            ("a: b=c", "unknown setting `a: b`"),
        ] {
            let error = read_one(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[track_caller]
    fn refused(text: &str, place: (usize, usize), part: &str) {
        let error = read(text).unwrap_err();
        assert!(error.reason.contains(part), "{error}");
        assert_eq!((error.line, error.column), place, "{error}");
    }

    #[test]
    fn errors_have_line_and_column() {
        refused("servers: 2\n", (1, 10), "cannot use 2 servers");
        refused("servers: 3\nserver: 3\n", (2, 1), "server");
        refused("servers: 3\nservers: 5\n", (2, 1), "twice");
        refused("etcd:\n  - \"10.0.0.1\"\n", (2, 5), "is not a valid etcd URL");
        refused("domain: a b\n", (1, 9), "is not a domain");
        refused("fleet: maybe\n", (1, 8), "`maybe` is neither true nor false");
        refused("dns_port: 53\ndns-port: 53\n", (2, 1), "twice");
        refused("servers: 3\n---\ndomain: a\n", (2, 1), "only one YAML document");
        refused("domain: &a b\ndatacenter: *a\n", (2, 13), "write the value itself");
        refused("client:\n  a: b\n", (2, 3), "a list is expected");
        refused("servers:\n  - 3\n", (2, 3), "a single value");
        refused("- servers\n", (1, 1), "one setting per line");
        assert!(read("etcd: [\n").is_err());
    }
}
