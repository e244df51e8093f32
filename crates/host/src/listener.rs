//! Finds the owner of the socket that accepts connections to a local address. This needs no privileges.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use corediscover_base::host_facts::Protocol;

use crate::sockets::{TCP_LISTENS, row};

/// The kernel searches its connections until the buffer is full, so the buffer holds only one row.
const BUFFER_BYTES: usize = 128;
/// The position of the UID in a row of `/proc/net/tcp`.
const UID_FIELD: usize = 7;

/// The identity of a listening socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Socket {
    /// The user who created the socket.
    pub uid: u32,
    inode: u64,
}

/// The sockets that could accept a connection to `address`, which must be an address of this machine.
///
/// # Errors
/// If the kernel's tables cannot be read.
pub fn at_address(address: SocketAddr) -> io::Result<Vec<Socket>> {
    // An IPv6 socket can accept IPv4 too, but not while an IPv4 socket listens on the same address.
    let found = if address.is_ipv4() { in_table("/proc/net/tcp", address)? } else { Vec::new() };
    if found.is_empty() { in_table("/proc/net/tcp6", address) } else { Ok(found) }
}

/// The Unix socket at `path`, if there is one.
pub fn at_path(path: &Path) -> Option<Socket> {
    let file = std::fs::symlink_metadata(path).ok().filter(|file| file.file_type().is_socket())?;
    Some(Socket { uid: file.uid(), inode: file.ino() })
}

fn in_table(path: &str, address: SocketAddr) -> io::Result<Vec<Socket>> {
    let table = match File::open(path) {
        // A kernel without IPv6 lacks one table.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        table => BufReader::with_capacity(BUFFER_BYTES, table?),
    };
    let mut found = Vec::new();
    for line in table.lines().skip(1) {
        let line = line?;
        // Listening sockets come first, so the connections of a busy machine are never read.
        let Some((listener, inode)) = row(&line, Protocol::Tcp, TCP_LISTENS) else { break };
        if listener.port == address.port()
            && (listener.address == address.ip() || listener.address.is_unspecified())
        {
            let uid = line.split_whitespace().nth(UID_FIELD).and_then(|uid| uid.parse().ok());
            found.push(Socket { uid: uid.ok_or(ErrorKind::InvalidData)?, inode });
        }
    }
    // A row can appear twice if the table changes while it is read.
    found.sort_unstable();
    found.dedup();
    Ok(found)
}
