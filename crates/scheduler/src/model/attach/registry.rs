//! Matches registries with the keys under which Docker and Podman store logins.

use std::cmp::Reverse;

/// The host and port of a key, which may be a URL or have a namespace. Docker stores its default registry as
/// `https://index.HOST/v1/`.
pub(crate) fn host(key: &str) -> &str {
    literal_host(key.strip_prefix("https://index.").filter(|_| key.ends_with("/v1/")).unwrap_or(key))
}

fn literal_host(key: &str) -> &str {
    let address = key.split_once("://").map_or(key, |(_, rest)| rest);
    address.split('/').next().unwrap_or(address)
}

/// The path to which Podman restricts a login. The path of a URL is not a namespace.
fn namespace(key: &str) -> Vec<&str> {
    if key.contains("://") { Vec::new() } else { key.split_terminator('/').skip(1).collect() }
}

/// Prefers the exact key, then the closest enclosing namespace, and then the shortest key, because Docker keeps other
/// tokens under longer URLs.
pub(crate) fn best_match<'a>(keys: impl Iterator<Item = &'a str>, registry: &str) -> Option<&'a str> {
    keys.filter(|key| {
        [host(key), literal_host(key)].iter().any(|name| name.eq_ignore_ascii_case(host(registry)))
    })
    .filter(|key| namespace(registry).starts_with(&namespace(key)))
    .min_by_key(|key| (*key != registry, Reverse(namespace(key).len()), key.len()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn login_for_another_namespace_or_host_is_never_chosen() {
        let keys = ["a.test", "a.test/shop", "b.test/shop", "index.c.test", "https://index.d.test/v1/"];
        for (registry, expected) in [
            ("a.test/shop/web", Some(keys[1])),
            ("a.test/shopping", Some(keys[0])),
            ("b.test/blog", None),
            ("b.test", None),
            ("c.test", None),
            ("d.test", Some(keys[4])),
            ("index.d.test", Some(keys[4])),
        ] {
            assert_eq!(super::best_match(keys.into_iter(), registry), expected, "{registry}");
        }
    }
}
