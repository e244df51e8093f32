//! Decides which releases of corediscover this one works with.

/// The oldest release that can serve in one cluster with this one.
pub const OLDEST_SUPPORTED: &str = "0.5";

/// Extracts the version from the output of `corediscover version`, such as `corediscover 0.5.0 (compatible with …)`.
pub fn parse_version(output: &str) -> Option<&str> {
    output.split_whitespace().nth(1)
}

/// Whether `version` is older than [`OLDEST_SUPPORTED`]. The output of a damaged binary is not, so that it can be replaced.
pub fn is_unsupported(version: &str) -> bool {
    version.starts_with("0.") && is_newer(OLDEST_SUPPORTED, version)
}

/// Whether `version` is a later release than `other`.
pub fn is_newer(version: &str, other: &str) -> bool {
    numbers(version) > numbers(other)
}

/// Splits a version into its numeric components, for comparison.
fn numbers(version: &str) -> Vec<u64> {
    let release = version.split(['-', '+']).next().unwrap_or_default();
    release.split('.').map(|number| number.parse().unwrap_or_default()).collect()
}

#[cfg(test)]
mod tests {
    use corediscover_base::version::VERSION;

    use super::{is_unsupported, parse_version};

    #[test]
    fn only_releases_before_0_5_are_unsupported() {
        let is_refused = |version: &str| {
            let output = format!("corediscover {version} (compatible with clients of Consul 1.21.4)\n");
            parse_version(&output).is_some_and(is_unsupported)
        };
        for version in ["0.1.0", "0.4.0", "0.4.17"] {
            assert!(is_refused(version), "{version}");
        }
        for version in ["0.5.0", "0.5.0-rc1", VERSION, "0.10.0", "1.0.0", "damaged"] {
            assert!(!is_refused(version), "{version}");
        }
    }
}
