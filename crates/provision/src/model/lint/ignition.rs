//! Lint rules for Ignition configs, including those shared with Butane configs.

use super::super::binary::{SHA512_DIGITS, is_digest};
use super::schema::{self, Expected, Strictness};
use super::unit_parser::Reader;
use super::yaml::{Fault, Node, Type, parse};
use super::{Finding, Rule, embedded_unit, ports, unit_name, units_in};

/// Released versions of Ignition's specification.
const VERSIONS: [&str; 7] = ["3.0.0", "3.1.0", "3.2.0", "3.3.0", "3.4.0", "3.5.0", "3.6.0"];
/// Versions that use the older format. Flatcar translates them at boot.
const OLD_VERSIONS: [&str; 5] = ["1", "2.0.0", "2.1.0", "2.2.0", "2.3.0"];
/// URL schemes that Ignition supports, and `oem`, which Flatcar adds.
const SCHEMES: [&str; 8] = ["http", "https", "tftp", "s3", "gs", "arn", "data", "oem"];
/// Hash functions, and how many hexadecimal digits their digests have.
const HASHES: [(&str, usize); 2] = [("sha512", SHA512_DIGITS), ("sha256", 64)];
/// Largest file mode: setuid, setgid, sticky and nine permission bits.
const MODE_MAX: u32 = 0o7777;
/// Common octal modes that are often written where a decimal number is expected. Read as decimal, none of
/// them is a common mode.
const OCTAL_LOOKALIKES: [&str; 17] = [
    "400", "440", "444", "500", "555", "600", "640", "644", "664", "700", "744", "750", "755", "775", "777",
    "1777", "4755",
];

const RESOURCE: &[(&str, Expected)] = &[
    ("source", Expected::Text),
    ("compression", Expected::Word(&["gzip"])),
    ("httpHeaders", Expected::Any),
    ("verification", Expected::Map(&[("hash", Expected::Text)])),
];
const OWNER: Expected = Expected::Map(&[("id", Expected::Int), ("name", Expected::Text)]);
const FILES: &[(&str, Expected)] = &[
    ("path", Expected::Text),
    ("overwrite", Expected::Bool),
    ("mode", Expected::Int),
    ("contents", Expected::Map(RESOURCE)),
    ("append", Expected::Maps(RESOURCE)),
    ("user", OWNER),
    ("group", OWNER),
];
const DIRECTORIES: &[(&str, Expected)] = &[
    ("path", Expected::Text),
    ("overwrite", Expected::Bool),
    ("mode", Expected::Int),
    ("user", OWNER),
    ("group", OWNER),
];
const LINKS: &[(&str, Expected)] = &[
    ("path", Expected::Text),
    ("target", Expected::Text),
    ("hard", Expected::Bool),
    ("overwrite", Expected::Bool),
    ("user", OWNER),
    ("group", OWNER),
];
const UNITS: &[(&str, Expected)] = &[
    ("name", Expected::Text),
    ("enabled", Expected::Bool),
    ("mask", Expected::Bool),
    ("contents", Expected::Text),
    ("dropins", Expected::Maps(&[("name", Expected::Text), ("contents", Expected::Text)])),
];
const TOP: Expected = Expected::Map(&[
    (
        "ignition",
        Expected::Map(&[
            ("version", Expected::Text),
            (
                "config",
                Expected::Map(&[("merge", Expected::Maps(RESOURCE)), ("replace", Expected::Map(RESOURCE))]),
            ),
            ("proxy", Expected::Any),
            ("security", Expected::Any),
            ("timeouts", Expected::Any),
        ]),
    ),
    (
        "kernelArguments",
        Expected::Map(&[("shouldExist", Expected::Texts), ("shouldNotExist", Expected::Texts)]),
    ),
    ("passwd", Expected::Map(&[("users", Expected::Any), ("groups", Expected::Any)])),
    (
        "storage",
        Expected::Map(&[
            ("files", Expected::Maps(FILES)),
            ("directories", Expected::Maps(DIRECTORIES)),
            ("links", Expected::Maps(LINKS)),
            ("disks", Expected::Any),
            ("filesystems", Expected::Any),
            ("luks", Expected::Any),
            ("raid", Expected::Any),
        ]),
    ),
    ("systemd", Expected::Map(&[("units", Expected::Maps(UNITS))])),
]);

/// Checks an Ignition config and the units in it.
pub fn ignition(text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(text) {
        let reason = error.to_string();
        let reason = reason.rsplit_once(" at line ").map_or(reason.as_str(), |(reason, _)| reason).to_owned();
        let fault = Fault { line: error.line().max(1), column: error.column().max(1), reason };
        let finding = Finding::not_yaml(text, &fault);
        let fix = "this is not JSON: look for a missing or extra comma, quote or bracket".to_owned();
        return vec![Finding { fix, ..finding }];
    }
    match parse(text) {
        Ok(Some(root)) => {
            let old = old_version(&root);
            if let Some(version) = old {
                let text = version.text().unwrap_or_default();
                let reason = format!("version {text} is obsolete, and only Flatcar still reads it");
                let fix = "for other systems, use 3.3.0, which has a different format";
                findings.push(Finding::at(version, Rule::Version, reason, fix).into_note());
            } else {
                check_version(&root, &mut findings);
                let (types, values) = schema::check(&root, TOP, Strictness::Exact);
                findings.extend(types);
                findings.extend(values);
            }
            check(&root, text, old.is_some(), &mut findings);
        }
        Ok(None) => {}
        Err(fault) => findings.push(Finding::not_yaml(text, &fault)),
    }
    findings.sort_by_key(|finding| (finding.line, finding.column));
    findings
}

/// Whether a decimal number looks like a common octal file mode.
pub(super) fn looks_octal(text: &str) -> bool {
    OCTAL_LOOKALIKES.contains(&text)
}

fn version_of(root: &Node) -> Option<&Node> {
    root.get("ignition").and_then(|ignition| ignition.get("version"))
}

/// The version of a config whose format is older than version 3.
fn old_version(root: &Node) -> Option<&Node> {
    let version = version_of(root).or_else(|| root.get("ignitionVersion"));
    version.filter(|version| version.text().is_some_and(|text| OLD_VERSIONS.contains(&text)))
}

fn check_version(root: &Node, findings: &mut Vec<Finding>) {
    let Some(version) = version_of(root) else {
        findings.push(Finding::at(
            root,
            Rule::Version,
            "ignition.version is missing",
            "write \"ignition\": {\"version\": \"3.3.0\"}",
        ));
        return;
    };
    let text = version.text().unwrap_or_default();
    if !VERSIONS.contains(&text) {
        let finding = Finding::at(
            version,
            Rule::Version,
            format!("unsupported config version {text}"),
            "use 3.3.0, which all releases since 2022 support",
        );
        findings.push(judge_version(finding, text, &VERSIONS));
    }
}

/// Downgrades the finding to a note if some releases may support the unknown version, because it is
/// experimental or newer than `known`.
pub(super) fn judge_version(finding: Finding, version: &str, known: &[&str]) -> Finding {
    let numbers = |text: &str| -> Option<(u32, u32)> {
        let (major, rest) = text.strip_suffix(".0")?.split_once('.')?;
        Some((major.parse().ok()?, rest.parse().ok()?))
    };
    let stable = version.strip_suffix("-experimental");
    let Some((major, minor)) = numbers(stable.unwrap_or(version)) else { return finding };
    let last = known.last().and_then(|last| numbers(last)).unwrap_or_default();
    if major != last.0 || (stable.is_none() && minor < last.1) {
        return finding;
    }
    let reason = match stable {
        Some(_) => format!("only some releases support the experimental version {version}"),
        None => format!("version {version} is newer than any version known to corediscover"),
    };
    Finding { reason, ..finding }.into_note()
}

/// Checks remote configs, files and units. `is_old` is set if the format is older than version 3.
pub(super) fn check(root: &Node, text: &str, is_old: bool, findings: &mut Vec<Finding>) {
    if let Some(ignition) = root.get("ignition") {
        check_own_resources(ignition, findings);
    }
    if let Some(storage) = root.get("storage") {
        check_storage(storage, is_old, findings);
    }
    let mut names: Vec<(&str, usize)> = Vec::new();
    let units = root.get("systemd").and_then(|systemd| systemd.get("units")).map_or_default(Node::items);
    for unit in units {
        let Some(name) = unit.get("name") else {
            findings.push(Finding::at(unit, Rule::UnitName, "the unit has no name", "give it a \"name\""));
            continue;
        };
        unit_name::check(name, false, findings);
        check_twice(name, &mut names, findings);
        for drop_in in unit.get("dropins").map_or_default(Node::items) {
            let is_drop_in = |name: &&Node| {
                let text = name.text().unwrap_or_default();
                std::path::Path::new(text).extension().is_some_and(|extension| extension == "conf")
            };
            if let Some(name) = drop_in.get("name").filter(|name| !is_drop_in(name)) {
                let fix = "end its name with `.conf`";
                findings.push(Finding::at(name, Rule::UnitName, "invalid systemd drop-in extension", fix));
            }
        }
        let is_enabled = unit.get("enabled").and_then(Node::text) == Some("true");
        // Without contents, Ignition enables an existing unit of the system.
        let contents = unit.get("contents").and_then(Node::text).filter(|contents| !contents.is_empty());
        if contents.is_some_and(|contents| is_enabled && !contents.contains("[Install]")) {
            findings.push(Finding::at(
                name,
                Rule::NotInstallable,
                "the unit is enabled but has no [Install] section",
                "end the unit with `[Install]` and `WantedBy=multi-user.target`",
            ));
        }
    }
    let units = units_in(root, &["systemd", "units"], "contents");
    for (node, _) in &units {
        findings.extend(embedded_unit(text, node, Some(Reader::Strict("Ignition"))));
    }
    findings.extend(ports::check(text, &units));
}

/// Checks the further configs and the CA certificates that Ignition fetches for itself.
fn check_own_resources(ignition: &Node, findings: &mut Vec<Finding>) {
    let config = ignition.get("config");
    let tls = ignition.get("security").and_then(|security| security.get("tls"));
    // Version 2 has `append` in place of `merge`, and Butane writes keys with underscores.
    let lists = [
        (config, "merge"),
        (config, "append"),
        (tls, "certificateAuthorities"),
        (tls, "certificate_authorities"),
    ];
    let listed = lists.into_iter().filter_map(|(parent, key)| parent?.get(key)).flat_map(Node::items);
    for resource in listed.chain(config.and_then(|config| config.get("replace"))) {
        check_resource(resource, findings);
    }
}

fn check_twice<'a>(node: &'a Node, seen: &mut Vec<(&'a str, usize)>, findings: &mut Vec<Finding>) {
    let name = node.text().unwrap_or_default();
    if let Some((_, line)) = seen.iter().find(|(earlier, _)| *earlier == name) {
        findings.push(Finding::at(
            node,
            Rule::Twice,
            format!("`{name}` is already defined on line {line}"),
            "keep one of the two",
        ));
    }
    seen.push((name, node.line));
}

fn check_storage(storage: &Node, is_old: bool, findings: &mut Vec<Finding>) {
    let mut paths: Vec<(&str, usize)> = Vec::new();
    for kind in ["files", "directories", "links"] {
        for entry in storage.get(kind).map_or_default(Node::items) {
            if let Some(path) = entry.get("path") {
                // In version 2, paths are per filesystem, and a file with `append` may have several entries.
                if !is_old {
                    check_twice(path, &mut paths, findings);
                }
                if !path.text().unwrap_or_default().starts_with('/') {
                    findings.push(Finding::at(
                        path,
                        Rule::InvalidValue,
                        "path not absolute",
                        "begin the path with `/`",
                    ));
                }
            } else {
                findings.push(Finding::at(
                    entry,
                    Rule::InvalidValue,
                    "path is missing",
                    "give it a \"path\"",
                ));
            }
            if let Some(mode) = entry.get("mode") {
                check_mode(mode, findings);
            }
            let appended = entry.get("append").map_or_default(Node::items);
            for resource in entry.get("contents").into_iter().chain(appended) {
                check_resource(resource, findings);
            }
        }
    }
}

fn check_mode(mode: &Node, findings: &mut Vec<Finding>) {
    let text = mode.text().unwrap_or_default();
    if text.parse::<u32>().is_ok_and(|mode| mode > MODE_MAX) {
        let fix = "use a decimal number up to 4095: 420 for 0644, 493 for 0755";
        findings.push(Finding::at(mode, Rule::InvalidValue, "illegal file mode", fix));
    }
    if mode.scalar_type() == Some(Type::Int) && looks_octal(text) {
        let decimal = u32::from_str_radix(text, 8).unwrap_or_default();
        findings.push(Finding::at(
            mode,
            Rule::DecimalMode,
            format!("the mode {text} is read as a decimal number"),
            format!("use {decimal}, which is {text} in octal"),
        ));
    }
}

fn check_resource(contents: &Node, findings: &mut Vec<Finding>) {
    let hash = contents.get("verification").and_then(|verification| verification.get("hash"));
    if let Some(hash) = hash {
        let text = hash.text().unwrap_or_default();
        let is_known = |(function, digits): &(&str, usize)| {
            let result = text.strip_prefix(function).and_then(|rest| rest.strip_prefix('-'));
            result.is_some_and(|hex| is_digest(hex, *digits))
        };
        if !HASHES.iter().any(is_known) {
            findings.push(Finding::at(
                hash,
                Rule::InvalidValue,
                "unrecognized hash function, or wrong number of digits",
                format!("use `sha512-` and the {SHA512_DIGITS} digits from `sha512sum FILE`"),
            ));
        }
    }
    let Some(source) = contents.get("source") else { return };
    let text = source.text().unwrap_or_default();
    let scheme = text.split(':').next().unwrap_or_default().to_ascii_lowercase();
    if !text.is_empty() && !SCHEMES.contains(&scheme.as_str()) {
        let fix = format!("use one of {}", SCHEMES.join(", "));
        findings.push(Finding::at(source, Rule::InvalidValue, "invalid url scheme", fix));
    } else if !text.is_empty() && !["data", "oem"].contains(&scheme.as_str()) && hash.is_none() {
        let finding = Finding::at(
            source,
            Rule::Unverified,
            "without a hash, the download could be replaced on the network",
            "add verification.hash: `sha512-` and the digits from `sha512sum FILE`",
        );
        let is_open = ["http", "tftp"].contains(&scheme.as_str());
        findings.push(if is_open { finding } else { finding.into_note() });
    }
}

#[cfg(test)]
mod tests {
    use super::ignition;
    use crate::model::lint::{Finding, Rule, Severity};

    #[track_caller]
    fn one(found: Vec<Finding>, rule: Rule, place: (usize, usize)) {
        let found: Vec<_> =
            found.into_iter().map(|finding| (finding.rule, (finding.line, finding.column))).collect();
        assert_eq!(found, [(rule, place)]);
    }

    /// Checks that a config with this body, after its version, has exactly one finding.
    #[track_caller]
    fn check(rule: Rule, column: usize, body: &str) {
        let text = format!("{{\"ignition\": {{\"version\": \"3.3.0\"}},\n{body}}}\n");
        one(ignition(&text), rule, (2, column));
    }

    #[test]
    fn reports_ignition_errors_with_line_and_column() {
        one(ignition("{\"ignition\": {}}"), Rule::Version, (1, 1));
        one(ignition("{\"ignition\": {\"version\": \"4.0.0\"}}"), Rule::Version, (1, 26));
        one(ignition("{\"ignition\":\n {\"version\" \"3.3.0\"}}"), Rule::NotYaml, (2, 13));
        check(Rule::InvalidValue, 32, "\"storage\": {\"files\": [{\"path\": \"etc/a\"}]}");
        check(Rule::Twice, 48, "\"storage\": {\"files\": [{\"path\": \"/a\"}, {\"path\": \"/a\"}]}");
        check(Rule::UnknownKey, 13, "\"systemd\": {\"unit\": []}");
        check(Rule::UnitName, 32, "\"systemd\": {\"units\": [{\"name\": \"a\"}]}");
        check(
            Rule::WrongType,
            45,
            "\"systemd\": {\"units\": [{\"name\": \"a.service\", \"enabled\": \"x\"}]}",
        );
    }

    #[test]
    fn reports_values_that_ignition_interprets_unexpectedly() {
        check(Rule::DecimalMode, 46, "\"storage\": {\"files\": [{\"path\": \"/a\", \"mode\": 644}]}");
        check(
            Rule::Unverified,
            61,
            "\"storage\": {\"files\": [{\"path\": \"/a\", \"contents\": {\"source\": \"http://a/b\"}}]}",
        );
        check(
            Rule::NotInstallable,
            32,
            "\"systemd\": {\"units\": [{\"name\": \"a.service\", \"enabled\": true, \"contents\": \"[Service]\\nExecStart=/a\\n\"}]}",
        );
        check(
            Rule::TemporaryScript,
            57,
            "\"systemd\": {\"units\": [{\"name\": \"a.service\", \"contents\": \"[Service]\\nExecStart=/tmp/a\\n\"}]}",
        );
    }

    #[test]
    fn checks_the_sources_of_further_configs_and_certificates() {
        for (body, rule) in [
            (r#""config": {"merge": [{"source": "http://a/b"}]}"#, Rule::Unverified),
            (r#""config": {"replace": {"source": "ftp://a/b"}}"#, Rule::InvalidValue),
            (
                r#""config": {"replace": {"source": "data:,", "verification": {"hash": "md5-1"}}}"#,
                Rule::InvalidValue,
            ),
            (
                r#""security": {"tls": {"certificateAuthorities": [{"source": "http://a/b"}]}}"#,
                Rule::Unverified,
            ),
        ] {
            let found = ignition(&format!(r#"{{"ignition": {{"version": "3.3.0", {body}}}}}"#));
            assert_eq!(found.iter().map(|finding| finding.rule).collect::<Vec<_>>(), [rule], "{body}");
        }
    }

    #[test]
    fn version_is_an_error_only_if_no_release_supports_it() {
        let config = |version: &str| format!("{{\"ignition\": {{\"version\": \"{version}\"}}}}");
        let severities = |found: Vec<Finding>| found.iter().map(|found| found.severity).collect::<Vec<_>>();
        for (found, wanted) in [
            (ignition(&config("3.6.0")), &[][..]),
            (ignition(&config("3.9.0")), &[Severity::Info]),
            (ignition(&config("3.4.0-experimental")), &[Severity::Info]),
            (ignition(&config("2.2.0")), &[Severity::Info]),
            (ignition("{\"ignitionVersion\": 1}"), &[Severity::Info]),
            (ignition(&config("2.9.0")), &[Severity::Error]),
            (ignition(&config("9.9.0")), &[Severity::Error]),
            (ignition(&config("3.3")), &[Severity::Error]),
        ] {
            assert_eq!(severities(found), wanted);
        }
    }

    #[test]
    fn accepts_null_values_and_units_without_contents() {
        for body in [
            r#""storage": {"files": [{"path": "/a", "contents": {"source": null, "compression": null}}], "links": null}"#,
            r#""storage": {"files": [{"path": "/a", "contents": {"source": "data:,", "verification": {"hash": null}}}]}"#,
            r#""systemd": {"units": [{"name": "a.service", "enabled": true, "contents": null}]}"#,
            r#""systemd": {"units": [{"name": "a.service", "enabled": true, "contents": ""}]}"#,
        ] {
            let text = format!(r#"{{"ignition": {{"version": "3.3.0"}}, {body}}}"#);
            assert_eq!(ignition(&text), [], "{text}");
        }
    }

    #[test]
    fn reports_unit_syntax_that_systemd_accepts_but_ignition_rejects() {
        let unit = "[Service]\\nExecStart=/a \\\\\\n# why\\n  b\\n";
        let body =
            format!("\"systemd\": {{\"units\": [{{\"name\": \"a.service\", \"contents\": \"{unit}\"}}]}}");
        let text = format!("{{\"ignition\": {{\"version\": \"3.3.0\"}},\n{body}}}\n");
        let found = ignition(&text);
        assert_eq!((found[0].rule, found[0].severity), (Rule::CommentInContinuation, Severity::Error));
    }
}
