//! Descriptions of containers, and of the systemd units that are treated as containers. The registrator derives
//! services from them, and the scheduler uses them to find the services of a unit.

pub mod facts;
pub mod unit;

/// Extracts the hostname and container name from a gliderlabs/registrator ID of the form
/// `hostname:name:port[:udp]`.
pub fn parts_of(id: &str) -> Option<(&str, &str)> {
    let rest = [":udp", ":sctp"].into_iter().find_map(|protocol| id.strip_suffix(protocol)).unwrap_or(id);
    let (rest, port) = rest.rsplit_once(':')?;
    let (hostname, name) = rest.rsplit_once(':')?;
    let is_name = name.len() > 1
        && name.as_bytes()[0].is_ascii_alphanumeric()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    let is_port = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    (!hostname.is_empty() && is_name && is_port).then_some((hostname, name))
}
