//! Reads this machine's settings file, whose path the units pass in an environment variable. Its settings
//! take precedence over flags.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::Context as _;
use corediscover_agent_config::{AclFragment, Fragment};
use corediscover_host::files::read_text;
use corediscover_host::hint::WithHint as _;
use corediscover_host::interfaces;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::in_force::{FILE, InForce};
use corediscover_provision::model::{spec_file, wan};

/// Reads the file. Errors include file, line and column. If the path is empty, or is a standard path and
/// does not exist, returns no settings, so that the flags apply.
pub(super) fn read(path: &Path) -> anyhow::Result<Draft> {
    let is_removed =
        || [FILE, wan::FILE].map(Path::new).contains(&path) && matches!(path.try_exists(), Ok(false));
    if path.as_os_str().is_empty() || is_removed() {
        return Ok(Draft::default());
    }
    let text = read_text(path).hint("the file must be readable by the users of all corediscover units")?;
    spec_file::read(&text)
        .with_context(|| format!("{} is invalid", path.display()))
        .hint("correct that line, or remove it to use the flags in the unit")
}

/// Reads the file and converts it to agent configuration.
pub(super) fn for_agent(path: &Path) -> anyhow::Result<Fragment> {
    let file = read(path)?;
    let addresses: Vec<String> = file.client.iter().map(ToString::to_string).collect();
    Ok(Fragment {
        domain: file.domain.map(|domain| domain.as_str().to_owned()),
        port_dns: file.dns_port.map(|port| port.number().into()),
        client_addr: (!addresses.is_empty()).then(|| addresses.join(" ")),
        acl: AclFragment { secure: file.secure, ..AclFragment::default() },
        ..Fragment::default()
    })
}

/// Returns the address at which local processes reach the agent, if the file sets `client`.
pub(super) fn agent_address(file: &Draft) -> Option<IpAddr> {
    let listens = !file.client.is_empty();
    listens.then(|| InForce::default().under(file).spec().agent_address())
}

/// Replaces a local IP address in `given` with the agent's address from the settings file. Remote addresses,
/// hostnames and sockets are left unchanged.
pub(super) fn at_agent(given: String, file: Option<&Path>) -> anyhow::Result<String> {
    let moved = file.map(read).transpose()?.and_then(|file| agent_address(&file));
    let is_here = |ip: IpAddr| {
        let own = interfaces::addresses().unwrap_or_default();
        ip.is_loopback() || own.iter().any(|(_, address)| *address == ip)
    };
    Ok(match (given.parse::<SocketAddr>(), moved) {
        (Ok(given), Some(address)) if is_here(given.ip()) => {
            SocketAddr::new(address, given.port()).to_string()
        }
        _ => given,
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use corediscover_host::files::{MODE_PUBLIC, write_atomic};

    use super::{at_agent, for_agent};

    #[test]
    fn file_overrides_only_the_settings_it_contains() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("corediscover.yaml");
        let read = |text: &[u8]| {
            write_atomic(&path, text, MODE_PUBLIC).unwrap();
            for_agent(&path)
        };
        let some = read(b"dns_port: 53\nclient: 127.0.0.1, 10.0.0.1\nservers: 5\n").unwrap();
        assert_eq!((some.domain, some.port_dns), (None, Some(53)));
        assert_eq!(some.client_addr.as_deref(), Some("127.0.0.1 10.0.0.1"));
        assert_eq!(read(b"\xff\xfed\0o\0m\0a\0i\0n\0:\0 \0a\0").unwrap().domain.as_deref(), Some("a"));
        for (given, found) in [
            ("127.0.0.1:8501", "10.0.0.7:8501"),
            ("192.0.2.1:8500", "192.0.2.1:8500"),
            ("localhost:8500", "localhost:8500"),
        ] {
            write_atomic(&path, b"client: 10.0.0.7\n", MODE_PUBLIC).unwrap();
            assert_eq!(at_agent(given.to_owned(), Some(&path)).unwrap(), found);
            assert_eq!(at_agent(given.to_owned(), None).unwrap(), given);
            write_atomic(&path, b"dns_port: 53\n", MODE_PUBLIC).unwrap();
            assert_eq!(at_agent(given.to_owned(), Some(&path)).unwrap(), given);
        }
        assert_eq!(for_agent(Path::new("")).unwrap().port_dns, None, "an empty variable names no file");
        let error = format!("{:#}", read(b"\ndns_port: x\n").unwrap_err());
        assert!(error.contains("corediscover.yaml") && error.contains("line 2, column 11"), "{error}");
    }
}
