//! Registry URIs, as in gliderlabs/registrator.

use corediscover_registration::Layout;

/// Schemes of gliderlabs/registrator and its forks that are not supported.
const SCHEMES_NOT_BUILT: &[&str] = &["etcd-legacy", "coredns", "zookeeper"];

/// A parsed registry URI. Agent addresses are passed to the client; an empty address means the default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegistryUri {
    /// `consul://[host:port]`, `consul:` or `consul-unix:///path`: the services of an agent.
    Consul(String),
    /// `consul-tls://[host:port]`: the same over HTTPS.
    ConsulTls(String),
    /// `consulkv://[host:port]/prefix` or `consulkv-unix:///path:/prefix`: Consul's KV store.
    ConsulKv(String, Layout),
    /// `etcd://[host:port,…]/prefix` or `skydns2://[host:port,…]/domain`: etcd at these endpoints.
    Etcd(Vec<String>, Layout),
}

/// The reason why a registry URI cannot be used. Each message starts as in gliderlabs/registrator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistryUriError {
    /// The scheme is missing.
    #[error("bad adapter uri: {0}")]
    NoScheme(String),
    /// An unknown scheme.
    #[error("unrecognized adapter: {0}")]
    Unrecognised(String),
    /// A scheme that only gliderlabs/registrator supports.
    #[error("the adapter {0} is not supported; use consul://host:port or consul-unix:///path")]
    NotBuilt(String),
    /// `consul://host/path` meant the KV store up to version 5 of gliderlabs/registrator.
    #[error(
        "{0} must not have a path. Use consul://host:port to register with the agent, or consulkv://host:port/prefix \
         to write KV entries"
    )]
    Path(String),
    /// Without a prefix, services would be mixed with the user's other KV entries.
    #[error("{0} has no prefix for the keys; write it like consulkv://host:port/services")]
    NoPrefix(String),
    /// A `skydns2` URI has no domain.
    #[error("skydns2: dns domain required e.g.: skydns2://<host>/<domain>")]
    NoDomain,
}

impl std::str::FromStr for RegistryUri {
    type Err = RegistryUriError;

    fn from_str(text: &str) -> Result<Self, RegistryUriError> {
        let Some((scheme, rest)) = text.split_once(':').filter(|(scheme, _)| !scheme.is_empty()) else {
            return Err(RegistryUriError::NoScheme(text.to_owned()));
        };
        let whole = rest.strip_prefix("//").unwrap_or(rest);
        let (authority, path) = whole.split_once('/').unwrap_or((whole, ""));
        let path = path.trim_matches('/');
        let agent = || {
            if path.is_empty() {
                Ok(authority.to_owned())
            } else {
                Err(RegistryUriError::Path(text.to_owned()))
            }
        };
        match scheme {
            // In `consul:8500`, `consul` is the name of a host.
            "consul" | "etcd" if rest.parse::<u16>().is_ok() => {
                Err(RegistryUriError::NoScheme(text.to_owned()))
            }
            "consul" => agent().map(Self::Consul),
            "consul-tls" => agent().map(Self::ConsulTls),
            "consul-unix" => Ok(Self::Consul(format!("unix:{rest}"))),
            "consulkv" => Ok(Self::ConsulKv(authority.to_owned(), consul_layout(text, path)?)),
            "consulkv-unix" => {
                let (socket, prefix) = rest.rsplit_once(':').unwrap_or((rest, ""));
                Ok(Self::ConsulKv(format!("unix:{socket}"), consul_layout(text, prefix.trim_matches('/'))?))
            }
            "etcd" => {
                let root = if path.is_empty() { String::new() } else { format!("/{path}") };
                Ok(Self::Etcd(endpoints(authority), Layout::addresses(&root)))
            }
            "skydns2" => {
                let layout = Layout::skydns(path).ok_or(RegistryUriError::NoDomain)?;
                Ok(Self::Etcd(endpoints(authority), layout))
            }
            known if SCHEMES_NOT_BUILT.contains(&known) => Err(RegistryUriError::NotBuilt(known.to_owned())),
            _ => Err(RegistryUriError::Unrecognised(text.to_owned())),
        }
    }
}

/// Consul's keys have no leading slash.
fn consul_layout(uri: &str, prefix: &str) -> Result<Layout, RegistryUriError> {
    if prefix.is_empty() {
        return Err(RegistryUriError::NoPrefix(uri.to_owned()));
    }
    Ok(Layout::addresses(prefix))
}

/// Splits the list of etcd endpoints, defaulting to the local etcd.
fn endpoints(authority: &str) -> Vec<String> {
    let given = authority.split(',').map(str::trim).filter(|one| !one.is_empty());
    let given: Vec<String> = given.map(str::to_owned).collect();
    if given.is_empty() { vec!["127.0.0.1:2379".to_owned()] } else { given }
}

#[cfg(test)]
mod tests {
    use super::RegistryUri;

    #[track_caller]
    fn check(uri: &str, want: &str) {
        let read = match uri.parse() {
            Ok(RegistryUri::Consul(address)) => format!("consul at `{address}`"),
            Ok(RegistryUri::ConsulTls(address)) => format!("consul with TLS at `{address}`"),
            Ok(RegistryUri::ConsulKv(address, layout)) => {
                format!("`{}` in consul at `{address}`", layout.root())
            }
            Ok(RegistryUri::Etcd(endpoints, layout)) => {
                format!("`{}` in etcd at `{}`", layout.root(), endpoints.join(" "))
            }
            Err(error) => error.to_string(),
        };
        assert_eq!(read, want);
    }

    #[test]
    fn parses_agent_uris_like_gliderlabs_registrator() {
        check("consul://10.0.0.1:8500", "consul at `10.0.0.1:8500`");
        check("consul://10.0.0.1:8500/", "consul at `10.0.0.1:8500`");
        check("consul://", "consul at ``");
        check("consul:", "consul at ``");
        check("consul://[fd00::1]:8500", "consul at `[fd00::1]:8500`");
        check("consul-unix:///run/consul.sock", "consul at `unix:///run/consul.sock`");
        check("consul-tls://10.0.0.1:8501", "consul with TLS at `10.0.0.1:8501`");
    }

    #[test]
    fn key_value_uris_have_a_prefix_or_a_domain() {
        check("consulkv://10.0.0.1:8500/a/b/", "`a/b/` in consul at `10.0.0.1:8500`");
        check("consulkv:///services", "`services/` in consul at ``");
        check("consulkv-unix:///run/c.sock:/services", "`services/` in consul at `unix:///run/c.sock`");
        check("etcd://10.0.0.1:2379/services", "`/services/` in etcd at `10.0.0.1:2379`");
        check("etcd://a:2379,b:2379", "`/` in etcd at `a:2379 b:2379`");
        check("etcd:///services", "`/services/` in etcd at `127.0.0.1:2379`");
        check("skydns2://10.0.0.1:2379/skydns.local", "`/skydns/local/skydns/` in etcd at `10.0.0.1:2379`");
        check("skydns2://10.0.0.1:2379", "skydns2: dns domain required e.g.: skydns2://<host>/<domain>");
        check(
            "consulkv://10.0.0.1:8500",
            "consulkv://10.0.0.1:8500 has no prefix for the keys; write it like consulkv://host:port/services",
        );
    }

    #[test]
    fn rejects_unsupported_uris_and_suggests_alternatives() {
        check(
            "zookeeper://127.0.0.1/services",
            "the adapter zookeeper is not supported; use consul://host:port or consul-unix:///path",
        );
        check(
            "consul://10.0.0.1:8500/services",
            "consul://10.0.0.1:8500/services must not have a path. Use consul://host:port to register with the agent, \
             or consulkv://host:port/prefix to write KV entries",
        );
    }

    #[test]
    fn rejects_other_uris_with_gliderlabs_registrator_messages() {
        check("10.0.0.1", "bad adapter uri: 10.0.0.1");
        check("consul:8500", "bad adapter uri: consul:8500");
        check("etcd:2379", "bad adapter uri: etcd:2379");
        check("redis://a", "unrecognized adapter: redis://a");
    }
}
