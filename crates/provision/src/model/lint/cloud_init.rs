//! Lint rules for cloud-init's cloud-config: unknown keys, wrong types, and values that cloud-init does not
//! read as intended.

use std::path::Path;

use super::cloud_init_keys::{CHECKED, OTHERS};
use super::schema::{self, Expected, Strictness};
use super::yaml::{Kind, Node, Type, parse};
use super::{Finding, Rule, Severity, embedded_unit, is_temporary, looks_octal, ports, python};

const TOP: Expected = Expected::Open(CHECKED, OTHERS);
/// The start of every cloud-config.
const HEADER: &str = "#cloud-config";
/// The first line of a template, whose next line is the header.
const TEMPLATE: &str = "## template: jinja";
/// Variables that coreos-cloudinit replaces, but cloud-init does not.
const FOREIGN: [&str; 4] = ["$private_ipv4", "$public_ipv4", "$private_ipv6", "$public_ipv6"];

/// Prefixes that identify other kinds of user-data, each with a description.
const FORMS: &[(&str, &str)] = &[
    ("#include", "a list of URLs to include"),
    ("#cloud-boothook", "a script that runs on every boot"),
    ("#cloud-config-archive", "an archive"),
    ("#cloud-config-jsonp", "a patch for another cloud-config"),
    ("#part-handler", "a part handler"),
    ("content-type: multipart/", "a MIME multipart message"),
    ("mime-version:", "a MIME multipart message"),
    ("from nobody ", "a MIME multipart message"),
];

/// Describes the kind of user-data, unless it is a cloud-config or a script. A template without variables is
/// treated as plain content.
pub(super) fn form_of(text: &str) -> Option<&'static str> {
    let first = text.trim_start().lines().next().unwrap_or_default().to_ascii_lowercase();
    if first.starts_with(TEMPLATE) && ["{{", "{%"].iter().any(|mark| text.contains(mark)) {
        return Some("a template");
    }
    FORMS.iter().find(|(start, _)| first.starts_with(start)).map(|(_, form)| *form)
}

/// Whether cloud-init recognises the header. It ignores leading whitespace and case.
pub(super) fn has_header(text: &str) -> bool {
    let starts = |text: &str, start: &str| {
        text.get(..start.len()).is_some_and(|found| found.eq_ignore_ascii_case(start))
    };
    let text = text.trim_start();
    let rest = if starts(text, TEMPLATE) { text.split_once('\n').map_or("", |(_, rest)| rest) } else { text };
    starts(rest.trim_start(), HEADER)
}

/// Whether `key` is a known top-level key of a cloud-config.
pub(super) fn is_top(key: &str) -> bool {
    TOP.below(key).is_some()
}

/// Checks a cloud-init file and the units in it.
pub fn cloud_init(text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(form) = form_of(text) {
        let reason = format!("cloud-init reads this as {form}, whose content is not checked here");
        findings.push(Finding::new(1, 1, Rule::NotLookedAt, reason, "check its parts separately"));
        return findings;
    }
    let parsed = parse(text);
    let is_known = match &parsed {
        Ok(Some(root)) => root.entries().iter().any(|(key, _)| key.text().is_some_and(is_top)),
        Ok(None) | Err(_) => true,
    };
    if !has_header(text) {
        let reason = "cloud-init does not recognise this as a cloud-config, and ignores it";
        let fix = if is_known {
            "write exactly `#cloud-config` in the first line"
        } else {
            "it has no cloud-config keys either; if it is another kind of file, specify the kind with `--as`"
        };
        findings.push(Finding::new(1, 1, Rule::Header, reason, fix));
        if !is_known {
            return findings;
        }
    } else if ![HEADER, TEMPLATE].iter().any(|start| text.starts_with(start)) {
        let reason =
            "cloud-init accepts this file, but `cloud-init schema` requires it to start with `#cloud-config`";
        let fix = "write exactly `#cloud-config` in the first line";
        findings.push(Finding::new(1, 1, Rule::Header, reason, fix).into_note());
    }
    match parsed {
        Ok(Some(root)) => check(&root, text, &mut findings),
        Ok(None) => {}
        Err(fault) => findings.push(Finding::not_yaml(text, &fault)),
    }
    let reason = "cloud-init ignores a file with more than one YAML document";
    super::check_documents(text, reason, Severity::Error, &mut findings);
    check_foreign(text, &mut findings);
    findings.sort_by_key(|finding| (finding.line, finding.column));
    findings
}

fn check(root: &Node, text: &str, findings: &mut Vec<Finding>) {
    let (mut types, values) = schema::check(root, TOP, Strictness::Python);
    for finding in types.iter_mut().filter(|finding| finding.rule == Rule::UnknownKey) {
        let place = (finding.line, finding.column);
        if let Some((key, _)) = root.entries().iter().find(|(key, _)| (key.line, key.column) == place) {
            judge_unknown(key.text().unwrap_or_default(), finding);
        } else {
            finding.severity = Severity::Error;
            "remove it, or correct its spelling".clone_into(&mut finding.fix);
        }
    }
    findings.extend(types);
    findings.extend(values);
    let units = check_files(root, text, findings);
    findings.extend(ports::check(text, &units));
    for (key, value) in root.entries() {
        match key.text() {
            Some(key @ ("runcmd" | "bootcmd")) => check_commands(key, value, findings),
            _ => check_numbers(value, findings),
        }
    }
    root.visit(&mut |node| {
        if !units.iter().any(|(unit, _)| std::ptr::eq(*unit, node)) {
            super::check_docker(text, node, findings);
        }
    });
}

/// Adjusts the finding for an unknown top-level key. Built-in modules ignore such a key, but custom modules
/// may read it.
fn judge_unknown(key: &str, finding: &mut Finding) {
    if key == "coreos" {
        "cloud-init ignores `coreos`: only coreos-cloudinit reads it".clone_into(&mut finding.reason);
        "use write_files and runcmd instead".clone_into(&mut finding.fix);
    } else if schema::similar_key(key, TOP).is_none() {
        finding.severity = Severity::Info;
        finding.reason = format!("no cloud-init module reads \"{key}\"");
        "check its spelling, unless a custom module reads it".clone_into(&mut finding.fix);
    }
}

/// Checks `write_files`. Returns the units in it, with their names.
fn check_files<'a>(root: &'a Node, text: &str, findings: &mut Vec<Finding>) -> Vec<(&'a Node, &'a str)> {
    let mut units: Vec<(&Node, &str)> = Vec::new();
    for file in root.get("write_files").map_or_default(Node::items) {
        if let Some(value) = file.get("permissions") {
            findings.extend(judge_permissions(value));
        }
        let Some(path) = file.get("path") else {
            if matches!(file.kind, Kind::Map { .. })
                && !file.entries().iter().any(|(key, _)| key.text() == Some("<<"))
            {
                let fix = "begin it with `- path: \"/…\"`";
                findings.push(Finding::at(file, Rule::InvalidValue, "the file has no path", fix));
            }
            continue;
        };
        let name = path.text().unwrap_or_default();
        if is_temporary(name) {
            let finding = Finding::at(
                path,
                Rule::TemporaryScript,
                "temporary directories may be emptied while the machine boots",
                "use /run, /usr/local/bin, /opt/bin, /etc or /var/lib",
            );
            findings.push(finding.into_note());
        }
        let is_plain =
            file.get("encoding").and_then(Node::text).is_none_or(|name| ["", "text/plain"].contains(&name));
        let is_unit = name.contains("/systemd/system/")
            && name.rsplit('/').next().is_some_and(|file| {
                Path::new(file).extension().is_some_and(|kind| kind == "conf")
                    || corediscover_base::unit_name::fault(file).is_none()
            });
        if let Some(content) = file.get("content").filter(|_| is_unit && is_plain) {
            findings.extend(embedded_unit(text, content, None));
            units.push((content, unit_of(name)));
        }
    }
    units
}

/// Checks a file's `permissions`. cloud-init uses a number as is, and parses a string as octal.
fn judge_permissions(value: &Node) -> Option<Finding> {
    let text = value.text().unwrap_or_default();
    let error = |rule, reason: String| {
        let fix = "use octal digits in quotes, such as \"0644\"";
        Some(Finding { severity: Severity::Error, ..Finding::at(value, rule, reason, fix) })
    };
    match python::type_of(value) {
        Some(Type::Null) => None,
        None if matches!(value.kind, Kind::Alias) => None,
        Some(Type::Text) => {
            let text = text.trim();
            let digits = ["0o", "0O"].iter().find_map(|start| text.strip_prefix(start)).unwrap_or(text);
            let is_octal = u32::from_str_radix(digits, 8).is_ok();
            if is_octal {
                None
            } else {
                error(Rule::InvalidValue, format!("cloud-init cannot read the permissions `{text}`"))
            }
        }
        Some(Type::Int) if looks_octal(text) => {
            error(Rule::DecimalMode, format!("without a leading 0, {text} is read as a decimal number"))
        }
        Some(Type::Int) => {
            let fix = format!("write \"{:04o}\"", python::number(value).unwrap_or_default());
            let reason = "cloud-init accepts this number, but its schema requires a string";
            Some(Finding::at(value, Rule::WrongType, reason, fix).into_note())
        }
        None | Some(Type::Bool | Type::Float) => {
            error(Rule::WrongType, "incorrect type for \"permissions\" (want string)".to_owned())
        }
    }
}

/// The unit that a file or drop-in belongs to: `a.service` for `…/a.service` and for `…/a.service.d/1.conf`.
fn unit_of(path: &str) -> &str {
    let (dir, file) = path.rsplit_once('/').unwrap_or(("", path));
    let unit = dir.rsplit('/').next().and_then(|dir| dir.strip_suffix(".d"));
    unit.unwrap_or(file)
}

/// Finds values that YAML parses as a different number than they appear to be.
fn check_numbers(node: &Node, findings: &mut Vec<Finding>) {
    node.items().iter().for_each(|item| check_numbers(item, findings));
    for (_, value) in node.entries().iter().filter(|(key, _)| key.text() != Some("permissions")) {
        check_numbers(value, findings);
    }
    if let Some(number) = python::disguised_number(node) {
        let text = node.text().unwrap_or_default();
        let reason = format!("cloud-init reads `{text}` as the number {number}");
        let finding =
            Finding::at(node, Rule::Ambiguous, reason, "put it in quotes, unless you mean the number");
        // Octal and hexadecimal numbers are often intentional, but a time parsed as base 60 never is.
        findings.push(if text.contains(':') {
            Finding { severity: Severity::Warning, ..finding }
        } else {
            finding
        });
    }
}

/// Checks that each command is a string or a list of strings. YAML reads an unquoted string with a colon and a space as a map.
fn check_commands(key: &str, commands: &Node, findings: &mut Vec<Finding>) {
    let mut find = |node: &Node, what: &str, fix: &str| {
        // cloud-init then runs none of the commands.
        let severity = Severity::Error;
        findings.push(Finding { severity, ..Finding::at(node, Rule::WrongType, what, fix) });
    };
    if !matches!(commands.kind, Kind::List { .. } | Kind::Alias) {
        find(
            commands,
            &format!("incorrect type for \"{key}\" (want []string)"),
            "write each command as `- \"…\"` on its own line",
        );
    }
    for command in commands.items() {
        if matches!(python::type_of(command), Some(Type::Bool | Type::Int | Type::Float)) {
            find(command, "this command is read as a number or boolean", "put the command in quotes");
        }
        if matches!(command.kind, Kind::Map { .. }) {
            find(
                command,
                "this command is read as a map, because it has a colon followed by a space",
                "put the command in quotes",
            );
        }
    }
    for word in commands.items().iter().flat_map(Node::items) {
        let (rule, argument) = match &word.kind {
            Kind::Map { .. } => {
                (Rule::WrongType, Some("a map, because it has a colon followed by a space".to_owned()))
            }
            Kind::List { .. } => (Rule::WrongType, Some("a list".to_owned())),
            Kind::Scalar { .. } | Kind::Alias => {
                (Rule::Ambiguous, python::changed_argument(word).map(|argument| format!("`{argument}`")))
            }
        };
        if let Some(argument) = argument {
            let reason = format!("the command receives this argument as {argument}");
            let finding = Finding::at(word, rule, reason, "put the argument in quotes");
            findings.push(Finding { severity: Severity::Error, ..finding });
        }
    }
}

fn check_foreign(text: &str, findings: &mut Vec<Finding>) {
    // A script may set a variable of this name itself.
    let is_set = |variable: &str| text.contains(&format!("{}=", variable.trim_start_matches('$')));
    for (number, line) in (1..).zip(text.lines()) {
        for variable in FOREIGN.into_iter().filter(|variable| !is_set(variable)) {
            if let Some(at) = line.find(variable) {
                findings.push(Finding::new(
                    number,
                    line[..at].chars().count() + 1,
                    Rule::ForeignVariable,
                    format!("cloud-init does not replace `{variable}`; only coreos-cloudinit does"),
                    "let the program detect its address, as with `--advertise auto`",
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::cloud_init;
    use crate::model::lint::{Rule, Severity};

    /// Checks that a file with this body has exactly one finding: `rule`, at this line and column of the body.
    #[track_caller]
    fn check(rule: Rule, place: (usize, usize), body: &str) {
        let found: Vec<_> = cloud_init(&format!("#cloud-config\n{body}"))
            .into_iter()
            .map(|finding| ((finding.line - 1, finding.column), finding.rule))
            .collect();
        assert_eq!(found, [(place, rule)], "{body}");
    }

    #[track_caller]
    fn clean(text: &str) {
        assert_eq!(cloud_init(text), [], "{text}");
    }

    #[test]
    fn files_that_cloud_init_reads_as_written_have_no_findings() {
        for body in [
            "runcmd:\n  - echo hi\n  - [\"ls\", -l]\n  - [sleep, 5]\nhostname: a\npackage_update: true\n",
            "hostname: y\nssh_pwauth: yes\nmanage_etc_hosts: true\n",
            "users:\n  - default\n  - name: a\n    sudo: ALL=(ALL) NOPASSWD:ALL\n    lock_passwd: no\n",
            "launch-index: 1\nmounts:\n  - [/dev/sdb, /mnt, auto, \"defaults\", \"0\", \"0\"]\n",
            "write_files:\n  - path: /etc/a\n    permissions: 0o600\n  - path: /etc/b\n    permissions: '0644'\n",
            "write_files:\n  - path: /etc/systemd/system/a.service\n    encoding: b64\n    content: W1VuaXRdCg==\n",
            "write_files:\n  - path: /etc/a\n    content: !!binary |\n      aGk=\n",
            "runcmd:\n  - private_ipv4=$(hostname -I); echo $private_ipv4\n",
            "x: &x\n  path: /etc/a\nwrite_files:\n  - <<: *x\n    content: a\n",
        ] {
            let text = format!("#cloud-config\n{body}");
            let found = cloud_init(&text);
            assert!(found.iter().all(|found| found.reason.contains("reads \"x\"")), "{text}{found:?}");
            assert_eq!(cloud_init(&text.replace('\n', "\r\n")).len(), found.len(), "{text}");
        }
        clean("## template: jinja\n#cloud-config\ntimezone: Europe/Paris\n");
    }

    #[test]
    fn header_severity_matches_cloud_init_behaviour() {
        for (text, severity) in [
            ("\n#cloud-config\nhostname: a\n", Severity::Info),
            ("#Cloud-Config\nhostname: a\n", Severity::Info),
            ("# cloud-config\nhostname: a\n", Severity::Error),
            ("hostname: a\n", Severity::Error),
            ("services:\n  web:\n    image: a\n", Severity::Error),
        ] {
            let found: Vec<_> =
                cloud_init(text).into_iter().map(|found| (found.rule, found.severity)).collect();
            assert_eq!(found, [(Rule::Header, severity)], "{text}");
        }
    }

    #[test]
    fn uncertain_findings_have_info_severity() {
        for (rule, place, body) in [
            (Rule::WrongType, (3, 18), "write_files:\n  - path: /etc/a\n    permissions: 0644\n"),
            (Rule::WrongType, (1, 1), "package_update: \"true\"\n"),
            (Rule::UnknownKey, (1, 1), "my_module:\n  a: b\n"),
            (Rule::TemporaryScript, (2, 11), "write_files:\n  - path: /tmp/a\n"),
            (Rule::Ambiguous, (3, 10), "users:\n  - name: a\n    uid: 0100\n"),
        ] {
            check(rule, place, body);
            assert_eq!(cloud_init(&format!("#cloud-config\n{body}"))[0].severity, Severity::Info, "{body}");
        }
    }

    #[test]
    fn reports_keys_and_values_that_cloud_init_ignores_or_rejects() {
        check(Rule::UnknownKey, (1, 1), "hostnme: a\n");
        check(Rule::UnknownKey, (1, 1), "coreos:\n  units: []\n");
        check(Rule::UnknownKey, (3, 5), "write_files:\n  - path: /etc/a\n    mode: \"0644\"\n");
        check(Rule::WrongType, (1, 1), "package_update: maybe\n");
        check(Rule::WrongType, (2, 5), "runcmd:\n  - echo a: b\n");
        check(Rule::WrongType, (2, 5), "runcmd:\n  - true\n");
        check(Rule::WrongType, (1, 9), "runcmd: ls\n");
        check(Rule::Ambiguous, (2, 13), "runcmd:\n  - [chmod, 0644, /etc/a]\n");
        check(Rule::Ambiguous, (2, 10), "power_state:\n  delay: 12:30\n");
        check(Rule::DecimalMode, (3, 18), "write_files:\n  - path: /etc/a\n    permissions: 644\n");
        check(Rule::InvalidValue, (3, 18), "write_files:\n  - path: /etc/a\n    permissions: rw\n");
        check(Rule::InvalidValue, (3, 5), "write_files:\n  - path: /etc/a\n    encoding: rot13\n");
        check(Rule::InvalidValue, (2, 5), "write_files:\n  - content: a\n");
        check(Rule::ForeignVariable, (1, 11), "hostname: $private_ipv4\n");
        check(Rule::NotYaml, (1, 4), "a: [\n");
        check(Rule::SecondDocument, (2, 1), "hostname: a\n---\nfqdn: b\n");
    }

    #[test]
    fn findings_in_units_use_line_numbers_of_the_whole_file() {
        let files = "write_files:\n  - path: \"/etc/systemd/system/a.service\"\n    content: |\n";
        check(Rule::TemporaryScript, (5, 7), &format!("{files}      [Service]\n      ExecStart=/tmp/a\n"));
    }
}
