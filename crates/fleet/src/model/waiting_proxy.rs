//! Keeps a new proxy from starting on a machine on which a container of Compose has one of its ports.
//!
//! The proxy would otherwise fail until the next reboot, and could then take the port from that container.

pub use corediscover_provision::model::proxy::PROXY as UNIT;

pub const DROP_IN: &str =
    "/etc/systemd/system/corediscover-proxy.service.d/corediscover-waits-for-compose.conf";
pub const PORTS: [u16; 2] = [80, 443];

pub fn drop_in() -> String {
    format!(
        "# A container of Compose has port 80 or 443. `corediscover deploy --adopt` deletes this file.\n\
         [Unit]\nConditionPathExists=!{DROP_IN}\n"
    )
}

/// Finds a container with one of the [`PORTS`] in the output of `docker ps --format '{{.Names}} {{.Ports}}'`.
pub fn holder(listing: &str) -> Option<&str> {
    let is_taken = |mapping: &str| {
        mapping.ends_with("/tcp") && PORTS.iter().any(|port| mapping.contains(&format!(":{port}->")))
    };
    let mut containers = listing.lines().filter_map(|line| line.split_once(' '));
    containers.find(|(_, ports)| ports.split(", ").any(is_taken)).map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_published_http_or_https_port_makes_the_proxy_wait() {
        let others = "db 3306/tcp\napi 0.0.0.0:8080->80/tcp, 0.0.0.0:443->443/udp\n";
        assert_eq!(super::holder(others), None);
        assert_eq!(super::holder(&format!("{others}web 9000/tcp, [::]:80->8080/tcp\n")), Some("web"));
    }
}
