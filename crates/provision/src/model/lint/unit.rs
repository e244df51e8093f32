//! Lint rules for unit files, as read by systemd, fleet and Ignition.

use super::unit_parser::{Entry, Reader, entries, parse};
use super::{Finding, OPEN_DOCKER, OPEN_DOCKER_FIX, Rule, is_temporary, opens_docker};

/// The keys that fleet accepts in `[X-Fleet]`.
const FLEET_KEYS: [&str; 6] =
    ["MachineID", "MachineOf", "MachineMetadata", "Conflicts", "Global", "Replaces"];
/// The keys that only corediscover's scheduler has.
const SCHEDULER_KEYS: [&str; 2] = ["Exclusive", "Pinned"];
/// Names that fleet's keys had in early versions. fleet still reads them.
const OLD_FLEET_KEYS: [(&str, &str); 4] = [
    ("X-ConditionMachineID", "MachineID"),
    ("X-ConditionMachineOf", "MachineOf"),
    ("X-ConditionMachineMetadata", "MachineMetadata"),
    ("X-Conflicts", "Conflicts"),
];
/// Pairs of keys that fleet rejects in the same unit.
const FLEET_PAIRS: [(&str, &str); 7] = [
    ("Global", "MachineOf"),
    ("Global", "MachineID"),
    ("Global", "Replaces"),
    ("MachineID", "MachineOf"),
    ("MachineID", "Conflicts"),
    ("MachineID", "Replaces"),
    ("Conflicts", "Replaces"),
];
/// Variables of `/etc/environment`. coreos-cloudinit leaves them empty if it does not know the address.
const ADDRESS_VARIABLES: [&str; 4] =
    ["COREOS_PRIVATE_IPV4", "COREOS_PUBLIC_IPV4", "COREOS_PRIVATE_IPV6", "COREOS_PUBLIC_IPV6"];
/// Programs that run the script in their arguments.
const SHELLS: [&str; 6] = ["sh", "bash", "dash", "env", "python", "python3"];
/// Service types whose main command must signal readiness or exit within the start timeout.
const TIMED_TYPES: [&str; 4] = ["forking", "notify", "notify-reload", "dbus"];

/// systemd's default start timeout in seconds (`DefaultTimeoutStartSec=`).
const START_TIMEOUT_SECONDS: f64 = 90.0;

/// The unit's main commands (`ExecStart=`).
pub(super) fn commands(text: &str) -> Vec<Entry> {
    entries(text).into_iter().filter(is_command).collect()
}

fn is_command(entry: &Entry) -> bool {
    entry.section == "Service" && entry.key == "ExecStart"
}

/// Checks a unit file or a drop-in.
pub fn unit(text: &str) -> Vec<Finding> {
    unit_for(Reader::of(text), text)
}

/// Checks a unit as `reader` would parse it.
pub(super) fn unit_for(reader: Reader, text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let entries = parse(text, reader, &mut findings);
    check_fleet(&entries, &mut findings);
    for entry in &entries {
        check_value(entry, &mut findings);
    }
    check_addresses(&entries, &mut findings);
    check_downloads(&entries, &mut findings);
    findings.sort_by_key(|finding| finding.line);
    findings
}

/// Checks a standalone unit file, which also needs something that starts it. A file that clears `ExecStart=`
/// before setting it is treated as a drop-in regardless of its name, and needs no `[Install]` section.
pub fn unit_file(text: &str) -> Vec<Finding> {
    let mut findings = unit(text);
    let entries = entries(text);
    let has = |section: &str| entries.iter().any(|entry| entry.section == section);
    let is_drop_in = entries.iter().any(|entry| entry.key == "ExecStart" && entry.value.is_empty());
    let start = entries.iter().find(|entry| is_command(entry));
    let is_wanted = has("Install") || has("X-Fleet") || entries.iter().any(is_started_by_others);
    if let Some(start) = start.filter(|_| has("Unit") && !is_wanted && !is_drop_in) {
        let finding = start.finding(
            Rule::NotInstallable,
            "the unit does not start at boot: it has neither an [Install] nor an [X-Fleet] section",
            "if it should, add `[Install]` and `WantedBy=multi-user.target` at the end",
        );
        findings.push(finding.into_note());
        findings.sort_by_key(|finding| finding.line);
    }
    findings
}

/// Whether an option indicates that something else starts the unit: D-Bus, a socket, an early-boot target or,
/// for a template unit, whatever instantiates it.
fn is_started_by_others(entry: &Entry) -> bool {
    match entry.key.as_str() {
        "BusName" | "Sockets" | "RefuseManualStart" => true,
        "DefaultDependencies" => ["no", "false", "0", "off"].contains(&entry.value.as_str()),
        "Requires" | "BindsTo" => words(&entry.value).any(|name| name.ends_with(".socket")),
        _ => ["%i", "%I"].iter().any(|specifier| entry.value.contains(specifier)),
    }
}

fn check_fleet(entries: &[Entry], findings: &mut Vec<Finding>) {
    let is_true =
        |value: &str| ["true", "yes", "1", "on", "t"].iter().any(|word| value.eq_ignore_ascii_case(word));
    let fleet: Vec<&Entry> = entries.iter().filter(|entry| entry.section == "X-Fleet").collect();
    for entry in &fleet {
        let key = entry.key.as_str();
        if let Some((_, new)) = OLD_FLEET_KEYS.iter().find(|(old, _)| *old == key) {
            let reason = format!("`{key}` is the old name of `{new}`");
            findings.push(entry.finding(Rule::OldSyntax, reason, format!("use `{new}`")));
        } else if !FLEET_KEYS.contains(&key) && !SCHEDULER_KEYS.contains(&key) {
            findings.push(entry.finding(
                Rule::FleetKey,
                format!("unrecognized requirement in [X-Fleet] section: \"{key}\""),
                format!("fleet accepts {}", FLEET_KEYS.join(", ")),
            ));
        }
    }
    let find = |key: &str| {
        fleet.iter().rfind(|entry| entry.key == key && (key != "Global" || is_true(&entry.value)))
    };
    for (one, other) in FLEET_PAIRS {
        if let (Some(_), Some(entry)) = (find(one), find(other)) {
            let reason = format!("fleet rejects `{one}` together with `{other}`");
            findings.push(entry.finding(Rule::FleetCombination, reason, "keep one of the two"));
        }
    }
    if let (Some(_), Some(entry)) = (find("Global"), find("Conflicts")) {
        let reason = "fleet before version 1.0 rejects `Global` together with `Conflicts`";
        let fix = "for those versions, keep one of the two";
        findings.push(entry.finding(Rule::FleetCombination, reason, fix).into_note());
    }
    if !fleet.is_empty()
        && let Some(entry) = entries.iter().find(|entry| entry.section == "Install")
    {
        let finding = entry.finding(
            Rule::FleetInstall,
            "fleet 1.0 uses the [Install] section, but older versions do not",
            "this section is only needed if the unit also runs without fleet",
        );
        findings.push(finding.into_note());
    }
}

fn check_value(entry: &Entry, findings: &mut Vec<Finding>) {
    let mut find = |rule, reason: &str, fix: &str| findings.push(entry.finding(rule, reason, fix));
    let value = entry.value.as_str();
    if opens_docker(value) || (entry.key == "ListenStream" && value == "2375") {
        find(Rule::DockerOnTcp, OPEN_DOCKER, OPEN_DOCKER_FIX);
    }
    if !entry.key.starts_with("Exec") {
        return;
    }
    if program(value).is_some_and(is_temporary) {
        find(
            Rule::TemporaryScript,
            "temporary directories are emptied at boot and may be mounted noexec",
            "use /opt/bin or /var/lib",
        );
    }
    let all: Vec<&str> = words(value).collect();
    let sleeps = |pair: &[&str]| pair[0].rsplit('/').next() == Some("sleep") && pair[1] != "infinity";
    // Every shell loop contains `do`.
    if !all.contains(&"do") && all.windows(2).any(sleeps) {
        find(
            Rule::Sleep,
            "`sleep` waits for a fixed time, which may be too short",
            "wait for the condition: `until …; do sleep 1; done`",
        );
    }
    if entry.key == "ExecStartPre" && !value.starts_with('-') && cleans(value) {
        find(
            Rule::CleanupMustNotFail,
            "if there is nothing to clean up, this command fails, and the unit does not start",
            "start the line with `ExecStartPre=-`",
        );
    }
    for port in [":53/udp", ":8600/udp"] {
        let published = words(value).filter(|word| word.contains(':') && word.ends_with(port));
        let lacks_tcp = published
            .filter_map(|word| word.strip_suffix("/udp"))
            .any(|tcp| !words(value).any(|word| word == tcp || word.strip_suffix("/tcp") == Some(tcp)));
        if lacks_tcp {
            find(Rule::DnsOnlyUdp, "long DNS answers need TCP", "also publish the port without /udp");
        }
    }
}

/// The program or script that a command runs: the first word, or the script that a shell is given.
fn program(value: &str) -> Option<&str> {
    let mut words = words(value);
    let first = words.next()?;
    if !first.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name)) {
        return Some(first);
    }
    words.find(|word| !["c", "e", "x", "l", "ec", "ex", "lc", "exec"].contains(word))
}

/// Whether the command stops or removes a container and fails if there is none. Compound shell commands are
/// skipped, because a later command determines the exit status. So is a forced removal, which succeeds with
/// newer versions of Docker.
fn cleans(value: &str) -> bool {
    let all: Vec<&str> = words(value).collect();
    let removes = |pair: &[&str]| pair[0].ends_with("docker") && ["kill", "rm", "stop"].contains(&pair[1]);
    let goes_on = value.contains("||") || value.contains(';');
    all.windows(2).any(removes) && !goes_on && !all.iter().any(|word| ["f", "force"].contains(word))
}

/// Splits a command at whitespace, quotes and shell separators.
pub(super) fn words(value: &str) -> impl Iterator<Item = &str> {
    value
        .split(|character: char| character.is_whitespace() || "'\";|&()<>=".contains(character))
        .filter(|word| !word.is_empty())
        .map(|word| word.trim_start_matches(['-', '@', '!', '+']))
}

fn check_addresses(entries: &[Entry], findings: &mut Vec<Finding>) {
    let files = || entries.iter().filter(|entry| entry.key == "EnvironmentFile");
    let is_loaded = files().any(|entry| entry.value.ends_with("/etc/environment"));
    // Another file, or the unit itself, may set the variable.
    let has_other_file = files().any(|entry| !entry.value.ends_with("/etc/environment"));
    for variable in ADDRESS_VARIABLES {
        let is_set = entries.iter().any(|entry| {
            ["Environment", "PassEnvironment"].contains(&entry.key.as_str()) && entry.value.contains(variable)
        });
        let is_checked = entries.iter().any(|entry| {
            entry.key == "ExecStartPre"
                && !entry.value.starts_with('-')
                && entry.value.contains(variable)
                && entry.value.contains("exit 1")
        });
        let user = entries.iter().find(|entry| entry.value.contains(variable));
        if let Some(user) = user.filter(|_| !((is_loaded && is_checked) || has_other_file || is_set)) {
            findings.push(user.finding(
                Rule::AddressUnchecked,
                format!("{variable} may be empty"),
                "load EnvironmentFile=/etc/environment, and add an ExecStartPre that exits with status 1 if it is empty",
            ));
        }
    }
}

fn check_downloads(entries: &[Entry], findings: &mut Vec<Finding>) {
    // As in systemd, the last value is used.
    let last = |keys: &[&str]| entries.iter().rfind(|entry| keys.contains(&entry.key.as_str()));
    let timeout = last(&["TimeoutStartSec", "TimeoutSec"]).and_then(|entry| seconds(&entry.value));
    let kind = last(&["Type"]).map_or("", |entry| entry.value.as_str());
    // A oneshot service has no start timeout by default.
    let is_long =
        timeout.map_or(kind == "oneshot", |timeout| timeout <= 0.0 || timeout > START_TIMEOUT_SECONDS);
    if is_long {
        return;
    }
    let is_timed = |entry: &Entry| match entry.key.as_str() {
        "ExecStartPre" | "ExecStartPost" | "ExecCondition" => true,
        "ExecStart" => kind == "oneshot" || TIMED_TYPES.contains(&kind),
        _ => false,
    };
    if let Some(entry) = entries.iter().find(|entry| is_timed(entry) && downloads(&entry.value)) {
        findings.push(entry.finding(
            Rule::DownloadTimeout,
            "a download may take longer than systemd's start timeout",
            "set TimeoutStartSec=0",
        ));
    }
}

/// Whether a command fetches something from another machine.
fn downloads(command: &str) -> bool {
    let words: Vec<&str> = words(command).collect();
    let is_near = ["://127.0.0.1", "://localhost", "://[::1]"].iter().any(|here| command.contains(here));
    let is_tool = |word: &&str| ["curl", "wget"].iter().any(|tool| word.rsplit('/').next() == Some(tool));
    words.windows(2).any(|pair| pair[0].ends_with("docker") && pair[1] == "pull")
        || (!is_near && words.iter().any(is_tool))
}

/// Parses a systemd time span (systemd.time(7)) such as `30min`, `1h 30s`, `2.5min` or `90` into seconds.
/// `infinity` becomes 0, which also means no timeout. Returns `None` if `text` is invalid.
fn seconds(text: &str) -> Option<f64> {
    if text == "infinity" {
        return Some(0.0);
    }
    let mut rest = text.trim();
    let mut sum = 0.0;
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let digits = rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.').len();
        let count: f64 = rest[..digits].parse().ok()?;
        rest = rest[digits..].trim_start();
        let letters = rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_alphabetic()).len();
        let unit = match &rest[..letters] {
            "us" | "usec" | "ms" | "msec" => 0.0,
            "" | "s" | "sec" | "second" | "seconds" => 1.0,
            "m" | "min" | "minute" | "minutes" => 60.0,
            "h" | "hr" | "hour" | "hours" => 3600.0,
            "d" | "day" | "days" => 24.0 * 3600.0,
            "w" | "week" | "weeks" => 7.0 * 24.0 * 3600.0,
            _ => return None,
        };
        sum += count * unit;
        rest = rest[letters..].trim_start();
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use super::{unit, unit_file};
    use crate::model::lint::{Rule, Severity};

    /// Checks that `text` has exactly one finding: `rule`, in this line.
    #[track_caller]
    fn check(rule: Rule, line: usize, text: &str) {
        let found: Vec<_> = unit(text).into_iter().map(|finding| (finding.line, finding.rule)).collect();
        assert_eq!(found, [(line, rule)], "{text}");
    }

    #[track_caller]
    fn clean(text: &str) {
        assert_eq!(unit(text), [], "{text}");
    }

    #[test]
    fn reports_unknown_fleet_keys_and_invalid_combinations() {
        check(Rule::FleetKey, 2, "[X-Fleet]\nMachineMetdata=a=b\n");
        check(Rule::OldSyntax, 2, "[X-Fleet]\nX-Conflicts=a\n");
        for key in ["Conflicts", "MachineOf", "MachineID", "Replaces"] {
            let text = format!("[X-Fleet]\nGlobal=true\n{key}=a\n");
            check(Rule::FleetCombination, 3, &text);
            // fleet 1.0 accepts `Global` together with `Conflicts`.
            assert_eq!(unit(&text)[0].severity == Severity::Info, key == "Conflicts", "{key}");
            clean(&format!("[X-Fleet]\nGlobal=false\n{key}=a\n"));
        }
        check(Rule::FleetCombination, 2, "[X-Fleet]\nMachineOf=a\nMachineID=b\n");
        check(Rule::FleetInstall, 2, "[Install]\nWantedBy=a\n[X-Fleet]\nGlobal=1\n");
        clean("[X-Fleet]\nGlobal=true\nMachineMetadata=a=b\n");
    }

    #[test]
    fn reports_unreliable_commands() {
        for (rule, line) in [
            (Rule::TemporaryScript, "ExecStart=/tmp/start_consul.sh %i"),
            (Rule::TemporaryScript, "ExecStart=/bin/sh '/var/tmp/a'"),
            (Rule::TemporaryScript, "ExecStart=/bin/bash -c \"/tmp/a b\""),
            (Rule::DockerOnTcp, "ExecStart=/a -H tcp://0.0.0.0:2375"),
            (Rule::Sleep, "ExecStartPost=/bin/sleep 1"),
            (Rule::CleanupMustNotFail, "ExecStartPre=/usr/bin/docker rm consul"),
            (Rule::DownloadTimeout, "ExecStartPre=/usr/bin/docker pull a"),
            (Rule::DownloadTimeout, "Type=notify\nExecStart=/usr/bin/curl https://a.example"),
        ] {
            check(rule, 1 + line.lines().count(), &format!("[Service]\n{line}\n"));
        }
        check(Rule::DockerOnTcp, 2, "[Socket]\nListenStream=2375\n");
    }

    #[test]
    fn commands_that_systemd_runs_as_intended_have_no_findings() {
        for line in [
            "ExecStart=/usr/bin/docker run -v /var/run/docker.sock:/tmp/docker.sock registrator",
            "ExecStart=/usr/bin/a --log /tmp/a.log",
            "ExecStart=/a -H tcp://0.0.0.0:2375 --tlsverify",
            "ExecStartPost=/bin/sh -c 'until test -e /run/a; do sleep 1; done'",
            "ExecStartPost=/bin/sh -c 'for try in 1 2 3; do test -e /run/a && exit; sleep 1; done; exit 1'",
            "ExecStart=/usr/bin/sleep infinity",
            "ExecStartPre=-/usr/bin/docker rm consul",
            "ExecStartPre=/bin/sh -c \"/usr/bin/docker rm consul || true\"",
            "ExecStartPre=/bin/sh -c 'docker kill consul; docker rm consul; exit 0'",
            "ExecStartPre=/usr/bin/docker rm -f consul",
            "Type=oneshot\nExecStart=/usr/bin/curl -O https://a.example",
            "Type=oneshot\nExecStartPre=/usr/bin/docker pull a",
            "ExecStart=/usr/bin/curl https://a.example",
            "ExecStartPre=/usr/bin/curl --fail http://127.0.0.1:2379/health",
        ] {
            clean(&format!("[Service]\n{line}\n"));
        }
    }

    #[test]
    fn a_download_needs_a_long_start_timeout() {
        for timeout in ["0", "infinity", "30min", "1h 30s", "2.5min", "900"] {
            clean(&format!("[Service]\nTimeoutStartSec={timeout}\nExecStartPre=/usr/bin/docker pull a\n"));
        }
        for timeout in ["90", "1min 30s", "5", "soon", ""] {
            let text = format!("[Service]\nTimeoutStartSec={timeout}\nExecStartPre=/usr/bin/docker pull a\n");
            check(Rule::DownloadTimeout, 3, &text);
        }
        check(
            Rule::DownloadTimeout,
            4,
            "[Service]\nType=oneshot\nTimeoutStartSec=5\nExecStart=/usr/bin/curl a\n",
        );
    }

    #[test]
    fn a_unit_file_needs_an_install_section_but_a_drop_in_does_not() {
        let found = |text: &str| {
            unit_file(text).into_iter().map(|found| (found.line, found.rule)).collect::<Vec<_>>()
        };
        let body = "[Unit]\nDescription=a\n[Service]\nExecStart=/a\n";
        assert_eq!(found(body), [(4, Rule::NotInstallable)]);
        for more in [
            "[Install]\nWantedBy=a.target\n",
            "[X-Fleet]\nGlobal=true\n",
            "[Service]\nExecStart=\n",
            "[Service]\nBusName=org.example.A\n",
            "[Unit]\nRequires=a.socket\n",
            "[Unit]\nDefaultDependencies=no\n",
            "[Service]\nExecStop=/b %i\n",
        ] {
            assert_eq!(found(&format!("{body}{more}")), [], "{more}");
        }
        assert_eq!(found("[Service]\nExecStart=\nExecStart=/a\n"), []);
        // In a cloud-config, `command` starts the unit.
        clean(body);
    }

    #[test]
    fn reports_dns_published_for_udp_only() {
        check(Rule::DnsOnlyUdp, 2, "[Service]\nExecStart=/a -p 172.17.0.1:53:53/udp\n");
        check(Rule::DnsOnlyUdp, 2, "[Service]\nExecStart=/a -p 53:53/udp -p 53:8600/udp -p 53:53\n");
        clean("[Service]\nExecStart=/a -p 172.17.0.1:53:53 -p 172.17.0.1:53:53/udp\n");
    }

    #[test]
    fn reports_address_variables_that_may_be_empty() {
        let uses = "[Service]\nExecStart=/a ${COREOS_PRIVATE_IPV4}\n";
        check(Rule::AddressUnchecked, 2, uses);
        check(Rule::AddressUnchecked, 2, &format!("{uses}EnvironmentFile=/etc/environment\n"));
        clean(&format!("{uses}EnvironmentFile=/etc/network-environment\n"));
        clean(&format!("{uses}Environment=COREOS_PRIVATE_IPV4=10.0.0.1\n"));
        clean(&format!(
            "{uses}EnvironmentFile=/etc/environment\nExecStartPre=/bin/sh -c 'test -n \"$$COREOS_PRIVATE_IPV4\" || exit 1'\n"
        ));
    }
}
