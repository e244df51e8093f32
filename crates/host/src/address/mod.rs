//! Gathers this machine's addresses, from which `model::address` chooses.

mod kernel;

use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;

use anyhow::Context as _;
use corediscover_base::address::variables::{self, FILE_BYTES_MAX, Variable};
use corediscover_base::address::{AddressSource, Choice, Facts, Refusal, choose};

use crate::hint::fault;

/// Files with addresses, by priority: coreos-cloudinit's, then those of coreos-metadata on old CoreOS and on Flatcar,
/// then Afterburn's.
const FILES: [&str; 4] =
    ["/etc/environment", "/run/metadata/coreos", "/run/metadata/flatcar", "/run/metadata/afterburn"];

/// Collects the interfaces, routes and address files that the choice of an address depends on.
///
/// # Errors
/// If the interfaces cannot be listed, or an existing file cannot be read.
pub fn facts() -> anyhow::Result<Facts> {
    let files = FILES.map(|path| Ok((path.to_owned(), read(Path::new(path))?)));
    Ok(Facts {
        addresses: kernel::addresses()?,
        default_interface: kernel::default_interface()?,
        // Reserved for documentation (RFC 5737, RFC 3849), so no real network has a route only for them.
        default_v4: toward(Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::new(192, 0, 2, 1).into()),
        default_v6: toward(
            Ipv6Addr::UNSPECIFIED.into(),
            Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
        ),
        inner_bridges: kernel::inner_bridges(),
        files: files.into_iter().collect::<anyhow::Result<_>>()?,
    })
}

/// The address that this machine advertises.
///
/// # Errors
/// If there is no usable address; lists every candidate with the reason.
pub fn resolve(source: &AddressSource) -> anyhow::Result<Choice> {
    choose(source, &facts()?).map_err(refused)
}

/// Converts a [`Refusal`] into an error with a hint.
pub fn refused(refusal: Refusal) -> anyhow::Error {
    fault(&refusal, &refusal.advice)
}

/// The variables in a file; `None` if the file does not exist.
fn read(path: &Path) -> anyhow::Result<Option<Vec<Variable>>> {
    let read = || -> std::io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(path)?.take(FILE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    match read() {
        Ok(bytes) => Ok(Some(variables::parse(&String::from_utf8_lossy(&bytes)))),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// The local address that the kernel would use for packets to `far`; `None` without a route.
///
/// No packet is sent: connecting a UDP socket only makes the kernel choose the source address.
fn toward(any: IpAddr, far: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).ok()?;
    socket.connect(SocketAddr::new(far, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::{facts, read};
    use crate::files::{MODE_PUBLIC, write_atomic};

    #[test]
    fn this_machine_has_a_loopback_address() {
        let facts = facts().unwrap();
        let loopback = facts.addresses.iter().find(|entry| entry.address.is_loopback()).unwrap();
        assert!(loopback.flags.loopback && loopback.flags.up && loopback.prefix == 8, "{loopback:?}");
    }

    #[test]
    fn missing_files_are_ignored_and_unreadable_ones_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("environment");
        assert_eq!(read(&path).unwrap(), None);
        write_atomic(&path, b"A=1\n", MODE_PUBLIC).unwrap();
        assert_eq!(read(&path).unwrap().unwrap().len(), 1);
        assert_eq!(read(&path.join("below")).unwrap(), None);
        let error = read(dir.path()).unwrap_err().to_string();
        assert!(error.contains("cannot read"), "{error}");
    }
}
