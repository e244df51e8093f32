//! Lint rules for coreos-cloudinit's cloud-config files. Like coreos-cloudinit, they check the raw text (for
//! variables) and then the YAML.
//!
//! Findings that coreos-cloudinit also reports use its messages and its order. Our own findings come after
//! them.

use base64::Engine as _;

use super::coreos_keys::TOP;
use super::schema::{self, Strictness};
use super::yaml::{Kind, Node, Style, parse};
use super::{Finding, Rule, Severity, is_temporary, substitution, unit_name, units_in};

/// Whether `key` is a known top-level key. `-` is accepted in place of `_`.
pub(super) fn is_top(key: &str) -> bool {
    TOP.below(&key.replace('-', "_")).is_some()
}

/// Checks a cloud-config and the units in it.
pub fn cloud_config(text: &str) -> Vec<Finding> {
    let mut findings = in_original_order(text);
    findings.sort_by_key(|finding| (finding.line, finding.column));
    findings
}

/// Returns the findings that coreos-cloudinit also reports, in its order, followed by our own.
pub(super) fn in_original_order(text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    if text.lines().next().is_none_or(|line| line.trim_end() != "#cloud-config") {
        findings.push(Finding::new(
            1,
            1,
            Rule::Header,
            "must be \"#cloud-config\" or begin with \"#!\"",
            "write exactly `#cloud-config` in the first line, with nothing before or after it",
        ));
    }
    match parse(text) {
        Ok(Some(root)) => check(&root, text, &mut findings),
        Ok(None) => {}
        Err(fault) => findings.push(Finding::not_yaml(text, &fault)),
    }
    let reason = "coreos-cloudinit reads only the first YAML document of a file";
    super::check_documents(text, reason, Severity::Warning, &mut findings);
    substitution::check(text, &mut findings);
    check_indentation(text, &mut findings);
    findings
}

fn check(root: &Node, text: &str, findings: &mut Vec<Finding>) {
    check_discovery(root, findings);
    check_encoding(root, findings);
    let (mut types, values) = schema::check(root, TOP, Strictness::Lenient);
    check_deprecated(root, &mut types);
    types.sort_by_key(|finding| finding.line);
    findings.extend(types);
    findings.extend(values);
    check_read_only(root, findings);
    check_misplaced(root, findings);

    let units = units_in(root, &["coreos", "units"], "content");
    for (node, _) in &units {
        findings.extend(super::embedded_unit(text, node, None));
    }
    findings.extend(super::ports::check(text, &units));
    if let Some(list) = root.get("coreos").and_then(|coreos| coreos.get("units")) {
        for name in list.items().iter().filter_map(|unit| unit.get("name")) {
            unit_name::check(name, true, findings);
        }
        for unit in list.items().iter().filter(|unit| unit.get("name").is_none()) {
            findings.push(Finding::at(
                unit,
                Rule::UnitName,
                "the unit has no name",
                "begin it with `- name: \"….service\"`",
            ));
        }
    }
    check_hosts(root, findings);
    check_temporary(root, findings);
    let is_unit = |node: &Node| units.iter().any(|(unit, _)| std::ptr::eq(*unit, node));
    root.visit(&mut |node| {
        check_spelling(node, findings);
        if !is_unit(node) {
            super::check_docker(text, node, findings);
        }
    });
}

fn files(root: &Node) -> impl Iterator<Item = &Node> {
    root.get("write_files").map_or_default(Node::items).iter()
}

fn check_discovery(root: &Node, findings: &mut Vec<Finding>) {
    let url = root.get("coreos").and_then(|coreos| coreos.get("etcd")).and_then(|etcd| etcd.get("discovery"));
    let is_url = |text: &str| text.is_empty() || text.starts_with("http://") || text.starts_with("https://");
    if let Some(url) = url.filter(|url| !url.text().is_some_and(is_url)) {
        findings.push(Finding::at(
            url,
            Rule::DiscoveryUrl,
            "discovery URL is not valid",
            "use the URL from the discovery service, with http:// or https://",
        ));
    }
}

fn check_encoding(root: &Node, findings: &mut Vec<Finding>) {
    for file in files(root) {
        let (Some(content), Some(encoding)) = (file.get("content"), file.get("encoding")) else { continue };
        let name = encoding.text().unwrap_or_default();
        let packed: String = content.text().unwrap_or_default().split_whitespace().collect();
        let standard = base64::engine::general_purpose::STANDARD;
        if (name.ends_with("base64") || name.ends_with("b64")) && standard.decode(packed).is_err() {
            findings.push(Finding::at(
                content,
                Rule::Encoding,
                format!("content cannot be decoded as \"{name}\""),
                "use the output of `base64 --wrap=0 FILE`",
            ));
        }
    }
}

fn check_deprecated(root: &Node, findings: &mut Vec<Finding>) {
    let Some(coreos) = root.get("coreos") else { return };
    for (key, _) in coreos.entries() {
        if let Some(name @ ("etcd" | "etcd2" | "fleet")) = key.text() {
            findings.push(Finding::at(
                key,
                Rule::Deprecated,
                format!("deprecated key \"{name}\" ({name} is no longer shipped in Container Linux)"),
                "works on older machines; for newer ones, use an external etcd with --etcd",
            ));
        }
    }
}

fn check_read_only(root: &Node, findings: &mut Vec<Finding>) {
    for path in files(root).filter_map(|file| file.get("path")) {
        let text = path.text().unwrap_or_default();
        // `/usr/share/oem` is the only writable directory under `/usr`.
        if text.starts_with("/usr/") && !text.starts_with("/usr/share/oem/") {
            findings.push(Finding::at(
                path,
                Rule::FilePath,
                "file cannot be written to a read-only filesystem",
                "use /opt/bin, /etc or /var/lib",
            ));
        }
    }
}

fn check_misplaced(root: &Node, findings: &mut Vec<Finding>) {
    let Some(coreos) = root.get("coreos") else { return };
    let is_files = |key: &Node| matches!(key.text(), Some("write_files" | "write-files"));
    for (key, _) in coreos.entries().iter().filter(|(key, _)| is_files(key)) {
        findings.push(Finding::at(
            key,
            Rule::Misplaced,
            "write_files doesn't belong under coreos",
            "move it to the top level, next to coreos",
        ));
    }
}

fn check_hosts(root: &Node, findings: &mut Vec<Finding>) {
    if let Some(value) = root.get("manage_etc_hosts").filter(|value| value.text() != Some("localhost")) {
        findings.push(Finding::at(
            value,
            Rule::EtcHosts,
            "if manage_etc_hosts is not localhost, coreos-cloudinit ignores the rest of the file",
            "write \"localhost\", or remove the key",
        ));
    }
}

fn check_temporary(root: &Node, findings: &mut Vec<Finding>) {
    for path in files(root).filter_map(|file| file.get("path")) {
        if path.text().is_some_and(is_temporary) {
            let finding = Finding::at(
                path,
                Rule::TemporaryScript,
                "temporary directories are emptied at boot and may be mounted noexec",
                "use /opt/bin, /etc or /var/lib",
            );
            findings.push(finding.into_note());
        }
    }
}

/// Finds values that YAML parsers read differently, or that coreos-cloudinit's parser cannot read.
fn check_spelling(node: &Node, findings: &mut Vec<Finding>) {
    let is_bare_url = |item: &Node| matches!(&item.kind, Kind::Scalar { text, style: Style::Plain } if text.contains("://"));
    if let Kind::List { items, flow: true } = &node.kind
        && items.iter().any(is_bare_url)
    {
        findings.push(Finding::at(
            node,
            Rule::FlowList,
            "coreos-cloudinit's YAML parser cannot read unquoted URLs in a flow list",
            "put each URL on its own line: `- \"URL\"`",
        ));
    }
    super::check_ambiguous(node, findings);
    for (_, value) in node.entries() {
        check_quotes(value, findings);
    }
    for item in node.items() {
        check_quotes(item, findings);
    }
}

/// Checks our own style rule: strings are quoted, and lists have one entry per line.
fn check_quotes(value: &Node, findings: &mut Vec<Finding>) {
    use super::yaml::Type;
    let is_bare = match &value.kind {
        Kind::Scalar { style: Style::Plain, .. } => {
            !value.is_ambiguous() && matches!(value.scalar_type(), Some(Type::Text))
        }
        Kind::List { items, flow: true } => !items.is_empty(),
        Kind::Map { entries, flow: true } => !entries.is_empty(),
        _ => false,
    };
    if is_bare {
        findings.push(Finding::at(
            value,
            Rule::Unquoted,
            "unquoted string or single-line list",
            "put it in quotes, or put each entry on its own line",
        ));
    }
}

fn check_indentation(text: &str, findings: &mut Vec<Finding>) {
    for (number, line) in (1..).zip(text.lines()) {
        let indent = &line[..line.len() - line.trim_start().len()];
        // A tab after spaces may be part of a text block.
        if let Some(at) = indent.find('\t').filter(|_| indent.starts_with('\t')) {
            findings.push(Finding::new(
                number,
                at + 1,
                Rule::Tab,
                "YAML does not allow tabs in indentation",
                "use spaces",
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::cloud_config;
    use crate::model::lint::{Finding, Rule, Severity};

    /// Checks that a file with this body has exactly one finding: `rule`, in line `line` of the body.
    #[track_caller]
    fn check(rule: Rule, line: usize, body: &str) {
        let text = format!("#cloud-config\n{body}");
        let found: Vec<_> = cloud_config(&text)
            .into_iter()
            .filter(|finding| finding.rule != Rule::Deprecated)
            .map(|finding| (finding.line - 1, finding.rule))
            .collect();
        assert_eq!(found, [(line, rule)], "{text}");
    }

    #[track_caller]
    fn clean(body: &str) {
        let mut found = cloud_config(&format!("#cloud-config\n{body}"));
        found.retain(|finding| finding.rule != Rule::Deprecated);
        assert_eq!(found, [], "{body}");
    }

    #[test]
    fn reports_missing_header() {
        let found = cloud_config("# cloud-config\nhostname: \"a\"\n");
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!((found[0].rule, found[0].severity), (Rule::Header, Severity::Error));
    }

    #[test]
    fn reports_values_that_yaml_parsers_read_differently() {
        check(Rule::Ambiguous, 3, "write_files:\n  - path: \"/etc/a\"\n    permissions: 0744\n");
        check(Rule::Ambiguous, 3, "coreos:\n  update:\n    reboot_strategy: off\n");
        check(Rule::Unquoted, 2, "ssh_authorized_keys:\n  - ssh-rsa AAAA\n");
        check(Rule::WrongType, 4, "coreos:\n  units:\n    - name: \"a.service\"\n      enable: \"true\"\n");
        check(Rule::WrongType, 3, "coreos:\n  etcd2:\n    snapshot_count: \"3\"\n");
        clean("coreos:\n  etcd2:\n    snapshot-count: 10000\n    debug: false\n");
    }

    #[test]
    fn reports_yaml_that_coreos_cloudinit_cannot_parse() {
        let found = cloud_config("#cloud-config\nssh_authorized_keys: [http://a, http://b]\n");
        assert!(found.iter().any(|finding| finding.rule == Rule::FlowList), "{found:?}");
        check(Rule::Unquoted, 1, "ssh_authorized_keys: [\"http://a\", \"http://b\"]\n");
        let found = cloud_config("#cloud-config\ncoreos:\n\tetcd2:\n");
        assert!(found.iter().any(|finding| finding.rule == Rule::Tab && finding.line == 3), "{found:?}");
        let found = cloud_config("#cloud-config\nhostname: \"a\n");
        assert!(found.iter().any(|finding| finding.rule == Rule::NotYaml), "{found:?}");
        check(Rule::DuplicateKey, 2, "hostname: \"a\"\nhostname: \"b\"\n");
    }

    #[test]
    fn reports_variables_that_are_not_substituted() {
        check(Rule::BracedVariable, 1, "hostname: \"${private_ipv4}\"\n");
        check(Rule::AdjacentVariables, 1, "hostname: \"$private_ipv4$public_ipv4\"\n");
        check(Rule::VariableRunsOn, 1, "hostname: \"$private_ipv4x\"\n");
        check(
            Rule::BracedVariable,
            4,
            "write_files:\n  - path: \"/etc/a\"\n    content: |\n      A=${public_ipv4}\n",
        );
        clean("hostname: \"\\\\$private_ipv4x\"\n");
        clean(
            "coreos:\n  etcd2:\n    listen_peer_urls: \"http://$private_ipv4:2380,http://$private_ipv4:7001\"\n",
        );
    }

    #[test]
    fn reports_invalid_keys_and_values_with_coreos_cloudinit_messages() {
        check(Rule::UnknownKey, 1, "runcmd: \"a\"\n");
        check(Rule::UnknownKey, 2, "coreos:\n  etcd3:\n    name: \"a\"\n");
        check(
            Rule::InvalidValue,
            4,
            "coreos:\n  units:\n    - name: \"a.service\"\n      command: \"begin\"\n",
        );
        check(Rule::InvalidValue, 3, "write_files:\n  - path: \"/etc/a\"\n    permissions: \"rwx\"\n");
        check(Rule::EtcHosts, 1, "manage_etc_hosts: \"all\"\n");
        check(Rule::UnitName, 3, "coreos:\n  units:\n    - name: \"a\"\n");
        check(Rule::UnitName, 3, "coreos:\n  units:\n    - command: \"start\"\n");
        let found = cloud_config("#cloud-config\ncoreos:\n  write_files:\n    - path: \"/etc/a\"\n");
        let texts: Vec<String> = found.iter().map(Finding::original).collect();
        assert_eq!(
            texts,
            [
                "line 3: warning: unrecognized key \"write_files\"",
                "line 3: info: write_files doesn't belong under coreos"
            ]
        );
    }

    #[test]
    fn reports_deprecated_keys_and_wrong_encodings() {
        let found = cloud_config("#cloud-config\ncoreos:\n  fleet:\n    verbosity: 1\n");
        assert_eq!(
            found[0].original(),
            "line 3: warning: deprecated key \"fleet\" (fleet is no longer shipped in Container Linux)"
        );
        check(
            Rule::Encoding,
            3,
            "write_files:\n  - path: \"/etc/a\"\n    content: \"%%\"\n    encoding: \"b64\"\n",
        );
        clean("write_files:\n  - path: \"/etc/a\"\n    content: \"aGk=\"\n    encoding: \"base64\"\n");
    }

    #[test]
    fn reports_files_in_temporary_or_read_only_directories() {
        check(
            Rule::TemporaryScript,
            2,
            "write_files:\n  - path: \"/tmp/start_consul.sh\"\n    permissions: \"0744\"\n",
        );
        check(Rule::FilePath, 2, "write_files:\n  - path: \"/usr/bin/a\"\n");
        clean("write_files:\n  - path: \"/usr/share/oem/a\"\n");
    }

    #[test]
    fn checks_embedded_units_and_scripts() {
        let units = "coreos:\n  units:\n    - name: \"a.service\"\n      content: |\n";
        check(Rule::TemporaryScript, 6, &format!("{units}        [Service]\n        ExecStart=/tmp/a\n"));
        check(
            Rule::DockerOnTcp,
            8,
            "coreos:\n  units:\n    - name: \"a.service\"\n      drop_ins:\n        - name: \"1.conf\"\n          content: |\n            [Service]\n            ExecStart=/a -H 0.0.0.0:2375\n",
        );
        check(
            Rule::DockerOnTcp,
            4,
            "write_files:\n  - path: \"/opt/bin/a\"\n    content: |\n      docker -d -H tcp://0.0.0.0:2375\n",
        );
    }
}
