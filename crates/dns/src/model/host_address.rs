//! Decides whether the address of a service or node can appear in a DNS answer.
//!
//! As in Consul, the HTTP API stores any string as an address.

use std::net::IpAddr;

use corediscover_base::dns::Name;

/// Parses an address as the target of a CNAME or SRV record. Returns `None` for strings that fit into a DNS name but
/// cannot name a host, such as `10.0.0.1:80`, `10.0.0.256` and URLs.
pub(super) fn host_name(address: &str) -> Option<Name> {
    let is_numeric =
        address.contains('.') && address.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let has_separator = address.bytes().any(|byte| byte.is_ascii_control() || b" :/[]@,".contains(&byte));
    if is_numeric || has_separator { None } else { address.parse().ok() }
}

/// Whether `address` is an IP address or a host name.
pub fn is_host_address(address: &str) -> bool {
    address.parse::<IpAddr>().is_ok() || host_name(address).is_some()
}

#[cfg(test)]
mod tests {
    use super::is_host_address;

    #[test]
    fn ports_urls_and_mistyped_ip_addresses_are_not_host_addresses() {
        for address in ["10.0.0.1", "fd00::1", "db", "db.example.com.", "my_db.1", "123456789012"] {
            assert!(is_host_address(address), "{address}");
        }
        for address in
            ["10.0.0.1:80", "10.0.0.256", "10.0.1", "10.0.0.1/24", "[fd00::1]", "http://db", "db ", "a..b"]
        {
            assert!(!is_host_address(address), "{address}");
        }
    }
}
