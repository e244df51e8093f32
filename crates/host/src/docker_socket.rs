//! Access to Docker: the permissions of its socket file, and whether a TCP port exposes its API.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::host_facts::Socket;

/// Timeout for a listener's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The files in which CoreOS, Flatcar and Fedora CoreOS define the groups of their OS image.
const IMAGE_GROUPS: [&str; 2] = ["/usr/share/baselayout/group", "/usr/lib/group"];
/// Number of response bytes that are read to identify the server.
const RESPONSE_BYTES_MAX: usize = 4096;
/// Headers that every Docker response has.
const DOCKER_HEADERS: [&str; 2] = ["\r\napi-version:", "\r\nserver: docker"];

/// The socket's file; `None` if it does not exist.
///
/// # Errors
/// If it exists but cannot be inspected.
pub fn file(path: &str) -> anyhow::Result<Option<Socket>> {
    let found = match std::fs::metadata(path) {
        Ok(found) if found.file_type().is_socket() => found,
        Ok(_) => return Ok(None),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot stat {path}")),
    };
    let groups = groups()?;
    let number = found.gid().to_string();
    let group = group_name(&groups, &number).unwrap_or(number);
    // With the package podman-docker, Docker's path is a link to Podman's socket.
    let podman = std::fs::canonicalize(path).is_ok_and(|real| real.starts_with("/run/podman"));
    Ok(Some(Socket { path: path.to_owned(), mode: found.mode() & 0o7777, group, podman }))
}

/// The machine's groups: those of /etc/group, and on image-based systems those of the image.
fn groups() -> anyhow::Result<String> {
    let mut groups = std::fs::read_to_string("/etc/group").context("cannot read /etc/group")?;
    for file in IMAGE_GROUPS {
        groups.push('\n');
        groups.push_str(&std::fs::read_to_string(file).unwrap_or_default());
    }
    Ok(groups)
}

/// Whether a group with this name exists.
///
/// # Errors
/// If /etc/group cannot be read.
pub fn has_group(name: &str) -> anyhow::Result<bool> {
    Ok(groups()?.lines().any(|line| line.split(':').next() == Some(name)))
}

/// Finds the name for a GID in the content of `/etc/group`, which has lines like `docker:x:999:core`.
fn group_name(groups: &str, number: &str) -> Option<String> {
    let lines = groups.lines().map(|line| line.split(':').collect::<Vec<_>>());
    lines.filter(|fields| fields.get(2) == Some(&number)).map(|fields| fields[0].to_owned()).next()
}

/// Whether this user may connect to the socket.
///
/// # Errors
/// If no program listens there.
pub fn may_talk(path: &Path) -> anyhow::Result<bool> {
    match UnixStream::connect(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(false),
        Err(error) => Err(error).with_context(|| format!("cannot connect to {}", path.display())),
    }
}

/// Connects to a listener on this machine. A wildcard listener is reached through loopback; a listener on
/// `[::]` may accept only IPv4.
fn connect(at: SocketAddr) -> std::io::Result<TcpStream> {
    let to = |ip: IpAddr| TcpStream::connect_timeout(&SocketAddr::new(ip, at.port()), RESPONSE_TIMEOUT);
    match at.ip() {
        IpAddr::V4(v4) if v4.is_unspecified() => to(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(v6) if v6.is_unspecified() => {
            to(Ipv6Addr::LOCALHOST.into()).or_else(|_| to(Ipv4Addr::LOCALHOST.into()))
        }
        ip => to(ip),
    }
}

/// Whether a listener on this machine is Docker's API without TLS.
///
/// # Errors
/// If there is no response.
pub fn answers_without_tls(at: SocketAddr) -> anyhow::Result<bool> {
    let mut stream = connect(at)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.write_all(b"GET /_ping HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut response = vec![0; RESPONSE_BYTES_MAX];
    let mut length = 0;
    // Use what has arrived at the timeout: a server that keeps the connection open has already identified itself.
    while length < response.len() {
        match stream.read(&mut response[length..]) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(_) if length > 0 => break,
            Err(error) => return Err(error.into()),
        }
    }
    let head = String::from_utf8_lossy(&response[..length]).to_ascii_lowercase();
    Ok(head.starts_with("http/") && DOCKER_HEADERS.iter().any(|words| head.contains(words)))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::os::unix::net::UnixListener;

    use super::{answers_without_tls, file, group_name, may_talk};

    fn probe_with_response(response: &'static str) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 64];
            assert!(stream.read(&mut request).unwrap() > 0);
            stream.write_all(response.as_bytes()).unwrap();
        });
        let is_plain = answers_without_tls(at).unwrap();
        server.join().unwrap();
        is_plain
    }

    #[test]
    fn docker_is_recognised_by_its_response_headers() {
        assert!(probe_with_response(
            "HTTP/1.0 200 OK\r\nApi-Version: 1.41\r\nServer: Docker/20.10\r\n\r\nOK"
        ));
        assert!(!probe_with_response("HTTP/1.0 200 OK\r\nServer: nginx\r\n\r\nOK"));
        assert!(!probe_with_response(
            "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"
        ));
    }

    #[test]
    fn a_sockets_mode_and_group_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("docker.sock");
        assert_eq!(file(path.to_str().unwrap()).unwrap(), None);
        assert!(may_talk(&path).is_err());
        let _listener = UnixListener::bind(&path).unwrap();
        let found = file(path.to_str().unwrap()).unwrap().unwrap();
        assert!(found.mode & 0o600 == 0o600 && !found.group.is_empty(), "{found:?}");
        assert!(may_talk(&path).unwrap());
        assert_eq!(group_name("root:x:0:\ndocker:x:999:core\n", "999").unwrap(), "docker");
    }
}
