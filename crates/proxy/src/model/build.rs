//! The differences between builds of HAProxy that affect the configuration.

/// The option that makes an old process wait for one more request before it closes an idle connection.
pub(super) const IDLE_CLOSE: &str = "idle-close-on-response";

/// A build of HAProxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Build {
    /// The major and minor version.
    pub version: (u32, u32),
    /// Whether it has `option idle-close-on-response`, which was backported to 2.4 and 2.5 in 2022.
    pub has_idle_close: bool,
}

impl Build {
    /// The oldest version that accepts the configuration.
    pub const OLDEST: Self = Self { version: (2, 4), has_idle_close: true };

    /// Parses the output of `haproxy -v`.
    pub fn parse(output: &str) -> Option<Self> {
        let is_number = |word: &&str| word.starts_with(|first: char| first.is_ascii_digit());
        let mut parts = output.split_whitespace().find(is_number)?.split(['.', '-']).map(str::parse::<u32>);
        Some(Self { version: (parts.next()?.ok()?, parts.next()?.ok()?), has_idle_close: true })
    }

    /// Whether HAProxy's alerts show that it lacks `option idle-close-on-response`. The version does not show
    /// this, because distributions backport changes.
    pub fn rejects_idle_close(alerts: &str) -> bool {
        alerts.contains(&format!("unknown option '{IDLE_CLOSE}"))
    }

    /// Whether any option keeps it from making HTTP/2 clients repeat a POST (HAProxy's issue 3414).
    pub(super) fn can_prevent_repeats(self) -> bool {
        self.version >= (3, 0)
    }

    /// Whether it warns if it is started as root without a `chroot` directive.
    pub(super) fn expects_chroot(self) -> bool {
        self.version >= (3, 4)
    }
}

#[cfg(test)]
mod tests {
    use super::Build;

    #[test]
    fn parses_version_of_old_and_new_releases() {
        for (text, found) in [
            ("HAProxy version 2.6.12-1+deb12u4 2026/10/17 - https://haproxy.org/\n", Some((2, 6))),
            ("HA-Proxy version 2.2.9-2+deb11u6 2023/12/14 - https://haproxy.org/\n", Some((2, 2))),
            ("HAProxy version 3.3-dev2-a1b2 2025/01/01\n", Some((3, 3))),
            ("haproxy\n", None),
        ] {
            assert_eq!(Build::parse(text).map(|build| build.version), found, "{text}");
        }
    }
}
