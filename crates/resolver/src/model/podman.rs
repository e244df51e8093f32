//! The setting in `containers.conf` that makes Podman's containers use the resolver.
//!
//! The operator adds this setting, because it replaces the DNS servers of every user's containers, including
//! rootless ones.

use super::LINK_ADDRESS;

/// Podman's configuration file.
pub const SETTINGS: &str = "/etc/containers/containers.conf";
/// The directory whose `*.conf` files override [`SETTINGS`].
pub const DROP_INS: &str = "/etc/containers/containers.conf.d";
/// The drop-in that [`setup_command`] writes, and that `uninstall` removes.
pub const DROP_IN: &str = "/etc/containers/containers.conf.d/corediscover.conf";

/// Returns the shell command that adds the setting.
pub fn setup_command() -> String {
    format!("mkdir -p {DROP_INS} && printf '[containers]\\ndns_servers = [\"{LINK_ADDRESS}\"]\\n' >{DROP_IN}")
}

/// Whether a configuration file has the resolver's address as a string outside a comment.
pub fn names_resolver(content: &str) -> bool {
    let address = LINK_ADDRESS.to_string();
    content
        .lines()
        .filter_map(|line| line.split('#').next())
        .any(|line| line.split(['"', '\'']).any(|string| string == address))
}

#[cfg(test)]
mod tests {
    use super::names_resolver;

    #[test]
    fn finds_the_resolvers_address_outside_comments() {
        for (content, expected) in [
            ("[containers]\ndns_servers = [\"169.254.53.1\"]\n", true),
            ("dns_servers = [\r\n  '10.0.0.53', # office\r\n  '169.254.53.1',\r\n]", true),
            ("#dns_servers = [\"169.254.53.1\"]\n", false),
            ("dns_servers = [\"169.254.53.10\"]\n", false),
            ("", false),
        ] {
            assert_eq!(names_resolver(content), expected, "{content}");
        }
    }
}
