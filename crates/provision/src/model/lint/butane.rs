//! Lint rules for Butane configs, which are translated to Ignition configs.

use super::ignition::{check, judge_version};
use super::yaml::{Node, parse};
use super::{Finding, Rule, Severity, check_documents};

/// Variants and their versions.
const VARIANTS: [(&str, &[&str]); 5] = [
    ("flatcar", &["1.0.0", "1.1.0"]),
    ("fcos", &["1.0.0", "1.1.0", "1.2.0", "1.3.0", "1.4.0", "1.5.0", "1.6.0", "1.7.0"]),
    ("r4e", &["1.0.0", "1.1.0"]),
    ("fiot", &["1.0.0"]),
    (
        "openshift",
        &[
            "4.8.0", "4.9.0", "4.10.0", "4.11.0", "4.12.0", "4.13.0", "4.14.0", "4.15.0", "4.16.0", "4.17.0",
            "4.18.0", "4.19.0", "4.20.0", "4.21.0", "4.22.0",
        ],
    ),
];
/// Top-level keys that identify a Butane config.
const KEYS: [&str; 7] =
    ["variant", "ignition", "storage", "systemd", "passwd", "boot_device", "kernel_arguments"];
/// Top-level keys that only a Container Linux Config has.
const CONTAINER_LINUX_KEYS: [&str; 6] = ["etcd", "flannel", "docker", "locksmith", "update", "networkd"];

/// Checks a Butane config for problems that its Ignition config would have.
pub fn butane(text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    match parse(text) {
        Ok(Some(root)) => {
            let is_old = is_for_container_linux(&root);
            if is_old {
                let reason = "this is a Container Linux Config, which `ct` translates for Flatcar";
                let fix = "for Butane, add the variant and the version, and adapt the keys";
                findings.push(Finding::at(&root, Rule::Version, reason, fix).into_note());
            } else {
                check_variant(&root, &mut findings);
            }
            check(&root, text, is_old, &mut findings);
        }
        Ok(None) => {}
        Err(fault) => findings.push(Finding::not_yaml(text, &fault)),
    }
    let reason = "Butane reads only the first YAML document of a file";
    check_documents(text, reason, Severity::Warning, &mut findings);
    findings.sort_by_key(|finding| (finding.line, finding.column));
    findings
}

/// Whether `key` is a top-level key that identifies a Butane config.
pub(super) fn is_top(key: &str) -> bool {
    KEYS.contains(&key)
}

/// Whether `root` is a Container Linux Config, the predecessor of Butane. That format has no variant.
fn is_for_container_linux(root: &Node) -> bool {
    let files = root.get("storage").and_then(|storage| storage.get("files")).map(Node::items);
    let names_filesystem = files.unwrap_or_default().iter().any(|file| file.get("filesystem").is_some());
    root.get("variant").is_none()
        && (names_filesystem || CONTAINER_LINUX_KEYS.iter().any(|key| root.get(key).is_some()))
}

fn check_variant(root: &Node, findings: &mut Vec<Finding>) {
    let Some(variant) = root.get("variant") else {
        let fix = "write `variant: flatcar` or `variant: fcos`, and the version";
        findings.push(Finding::at(root, Rule::Version, "the variant is missing", fix));
        return;
    };
    let name = variant.text().unwrap_or_default();
    let Some((_, versions)) = VARIANTS.iter().find(|(known, _)| *known == name) else {
        let reason = format!("unknown variant \"{name}\"");
        findings.push(Finding::at(variant, Rule::Version, reason, "use flatcar or fcos"));
        return;
    };
    let version = root.get("version");
    let text = version.and_then(Node::text).unwrap_or_default();
    if !versions.contains(&text) {
        let reason = format!("unknown version \"{text}\" of {name}");
        let fix = format!("use {}", versions.join(", "));
        let finding = Finding::at(version.unwrap_or(root), Rule::Version, reason, fix);
        findings.push(if is_of_another(text, versions) {
            finding
        } else {
            judge_version(finding, text, versions)
        });
    }
}

/// Whether `version` was probably copied from another variant: `1.5.0` exists for `fcos`, but not for
/// `flatcar`. The variant's next version is exempt, because it may have been released in the meantime.
fn is_of_another(version: &str, known: &[&str]) -> bool {
    let next = |last: &str| {
        let (major, minor) = last.strip_suffix(".0")?.split_once('.')?;
        Some(format!("{major}.{}.0", minor.parse::<u32>().ok()? + 1))
    };
    let is_next = known.last().and_then(|last| next(last)).is_some_and(|next| next == version);
    !is_next && VARIANTS.iter().any(|(_, versions)| versions.contains(&version))
}

#[cfg(test)]
mod tests {
    use super::butane;
    use crate::model::lint::{Finding, Rule, Severity};

    #[track_caller]
    fn one(found: Vec<Finding>, rule: Rule, place: (usize, usize)) {
        let found: Vec<_> =
            found.into_iter().map(|finding| (finding.rule, (finding.line, finding.column))).collect();
        assert_eq!(found, [(rule, place)]);
    }

    #[test]
    fn checks_variant_and_content() {
        assert_eq!(butane("variant: flatcar\nversion: 1.1.0\n"), []);
        one(butane("version: 1.5.0\nstorage:\n"), Rule::Version, (1, 1));
        one(butane("variant: coreos\nversion: 1.5.0\n"), Rule::Version, (1, 10));
        let file = "variant: fcos\nversion: 1.5.0\nstorage:\n  files:\n    - path: /a\n";
        one(butane(&format!("{file}      mode: 755\n")), Rule::DecimalMode, (6, 13));
        assert_eq!(butane(&format!("{file}      mode: 0755\n")), []);
    }

    #[test]
    fn version_is_an_error_only_if_no_release_supports_it() {
        for (variant, version, severity) in [
            ("openshift", "4.17.0", None),
            ("openshift", "4.22.0", None),
            ("openshift", "4.40.0", Some(Severity::Info)),
            ("openshift", "4.7.0", Some(Severity::Error)),
            ("fiot", "1.0.0", None),
            ("flatcar", "1.2.0-experimental", Some(Severity::Info)),
            ("flatcar", "1.2.0", Some(Severity::Info)),
            ("flatcar", "1.5.0", Some(Severity::Error)),
            ("flatcar", "2.0.0", Some(Severity::Error)),
        ] {
            let found = butane(&format!("variant: {variant}\nversion: {version}\n"));
            assert!(found.len() < 2, "{found:?}");
            assert_eq!(found.first().map(|found| found.severity), severity, "{variant} {version}");
        }
    }

    #[test]
    fn a_container_linux_config_needs_no_variant() {
        for body in [
            "storage:\n  files:\n    - filesystem: root\n      path: /etc/a\n      mode: 0644\n",
            "systemd:\n  units:\n    - name: a.service\nupdate:\n  group: stable\n",
        ] {
            let found = butane(body);
            assert_eq!(found.len(), 1, "{found:?}");
            assert_eq!((found[0].rule, found[0].severity), (Rule::Version, Severity::Info), "{body}");
        }
    }
}
