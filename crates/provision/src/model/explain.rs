//! `--explain`: adds comments to the output that give the reason for its lines.
//!
//! All formats except JSON have `#` comments, so one table is enough: each comment goes above the first line with its prefix.

/// Prefix of a line, without indentation and list dashes, and the reason for the line.
const REASONS: &[(&str, &str)] = &[
    // Units.
    (
        "Wants=network-online.target",
        "Wants and not Requires: the agent itself waits for the network and for the other machines",
    ),
    (
        "Wants=docker.service corediscover-agent.service",
        "Wants and not Requires: the registrator itself waits for Docker and the agent, and keeps running if they stop",
    ),
    ("Wants=docker.service", "Wants and not Requires: without Docker, the machine keeps its current binary"),
    ("Requires=corediscover-install.service", "installs the binary before it is needed"),
    ("After=", "only sets the order; units that do not exist are ignored"),
    (
        "Before=docker.service",
        "Docker's settings name an address that this unit has to create again after each boot",
    ),
    (
        "ConditionFileIsExecutable=",
        "at the first boot the binary may not be installed yet, and Docker is not configured for it either",
    ),
    (
        "AssertFileIsExecutable=",
        "if the binary is missing, the unit fails with a clear message instead of restarting for ever",
    ),
    ("StartLimitInterval", "no restart limit: a machine may have to wait a long time for the others"),
    (
        "Type=notify",
        "the unit counts as started when the agent answers or waits for other machines, or when all templates are written",
    ),
    ("TimeoutStartSec=0", "no start timeout: what it waits for may come late, as the other machines do"),
    ("TimeoutStopSec=", "time to leave the cluster before it is killed"),
    (
        "EnvironmentFile=/etc/environment",
        "has this machine's address, in a variable with the same name on all machines",
    ),
    (
        "ExecStartPre=/bin/sh -c 'test -n",
        "without an address, other machines could not reach the agent, so it must not start",
    ),
    (
        "ExecStart=-",
        "configures DNS for containers; if that fails, for example without Docker, DNS on the machine itself still works",
    ),
    (
        "CapabilityBoundingSet=CAP_NET_ADMIN CAP_SYS_ADMIN",
        "to create a network link, and a test network for checking whether a firewall blocks DNS from containers",
    ),
    (
        "CapabilityBoundingSet=CAP_NET_ADMIN",
        "the only root privilege that is needed: to create a network link",
    ),
    (
        "ConfigurationDirectory=docker",
        "/etc/docker must be writable: Docker's settings there name the DNS server for containers",
    ),
    ("ExecStopPost=-", "removes the settings that this unit has made"),
    (
        "ExecStart=/bin/sh -c 'pause=",
        "repeated until it succeeds, at every boot: there may be no network yet, or another program may have locked apt",
    ),
    (
        "ExecStart=/bin/sh -c 'cd",
        "repeated with growing pauses; the new binary replaces the old one atomically; if all attempts fail, the old one is kept",
    ),
    ("ExecStart=", "the same on every machine: each one finds its own name and address"),
    ("ExecReload=", "systemctl reload reads the configuration files again"),
    ("Restart=on-failure", "restarts after a crash, but not after a normal stop"),
    ("Restart=always", "it should never exit, so it is always restarted"),
    (
        "PermissionsStartOnly=yes",
        "the commands before the program run as root; the program itself changes to its own user",
    ),
    (
        "ExecStartPre=/bin/sh -c 'id",
        "creates the user that the program changes to; systemd creates one itself only since version 232",
    ),
    (
        "ExecStartPre=/bin/sh -c 'cd /var/lib",
        "the folder for the raft log, the replica and this machine's identity; data in systemd's private folder moves here",
    ),
    ("Environment=COREDISCOVER_USER=", "the program changes to this user before it does anything else"),
    ("SystemCallFilter=~a", "system calls that the program does not need"),
    ("RuntimeDirectory=", "a folder that only this unit can read, removed when it stops"),
    ("ExecStartPre=+", "runs as root, because the unit's own user may not read the files for etcd"),
    (
        "LimitNOFILE=",
        "each connection needs a file descriptor, and the default of 1024 is too low for an agent",
    ),
    ("DynamicUser=yes", "not root, but a separate user that only exists while the unit runs"),
    ("StateDirectory=", "/var/lib/corediscover: the raft log, the replica and this machine's identity"),
    ("StateDirectoryMode=", "the raft log contains the values of all keys"),
    ("AmbientCapabilities=", "the only root privilege that is needed: to use port 53 for DNS"),
    ("SupplementaryGroups=docker", "gives access to Docker"),
    ("NoNewPrivileges=yes", "this and the following lines forbid everything that the program does not need"),
    ("ProtectSystem=strict", "the file system is read-only, except for the folders named here"),
    ("ReadWritePaths=", "the only folder that the program writes to"),
    ("PartOf=", "stops and starts with the agent, so that the resolver never asks a stopped agent"),
    ("ConditionPathIsDirectory=", "skips this unit on machines without systemd-resolved"),
    ("RemainAfterExit=yes", "the unit stays active after its commands have finished, until it is stopped"),
    ("Global=true", "runs on all machines, including new ones"),
    ("WantedBy=", "starts the unit at every boot"),
    (
        "Upholds=",
        "a system extension cannot enable units, so this target starts them, and restarts them if they stop",
    ),
    // cloud-config.
    ("etcd2:", "the machines run their own etcd, and find each other in it"),
    ("discovery:", "the etcd members find each other with this URL at their first start"),
    ("advertise_client_urls:", "coreos-cloudinit replaces the variable by this machine's address"),
    ("fleet:", "starts units on all machines from any one of them"),
    ("drop_ins:", "extends a unit of the operating system"),
    ("command: \"start\"", "starts the unit at every boot"),
    // cloud-init.
    ("write_files:", "written before any command runs"),
    (
        "permissions:",
        "in quotes, because some YAML parsers read a bare number as octal and others as decimal",
    ),
    ("runcmd:", "runs only at the first boot; everything for later boots is in the units"),
    ("\"--no-block\"", "the agent waits for the other machines, but the boot must not"),
    // Butane.
    ("variant:", "the operating system"),
    ("overwrite:", "replaces the file if the image already has one"),
    ("mode:", "0755 as a decimal number, because versions of YAML differ on octal numbers"),
    ("hash:", "the download is refused if its digest differs"),
    ("enabled:", "starts the unit at every boot"),
    // compose.
    ("network_mode:", "the agent uses the machine's own addresses"),
    ("restart: \"always\"", "restarts the container after a crash and after a boot"),
    ("stop_grace_period:", "time to leave the cluster before it is killed"),
    ("read_only:", "the container can only write to its volume"),
    ("cap_drop:", "drops all root privileges"),
    ("cap_add:", "except the one to use port 53 for DNS"),
    ("\"DAC_OVERRIDE\"", "and the one to read the files for etcd, whoever owns them"),
    (
        "- \"corediscover:/data\"",
        "keeps the raft log, the replica and this machine's identity when the container is replaced",
    ),
    ("- \"/etc/machine-id:", "identifies this machine when the first servers are chosen"),
    ("- \"/var/run/docker.sock:", "gives access to Docker"),
    // Vagrant.
    (
        "machine.vm.network",
        "the address for the other machines; the box's first network has the same address on all of them",
    ),
    ("machine.vm.provision \"shell\"", "runs the same script on all machines"),
];

/// Adds the comments to `text`. Each is shown once, above the first line that it explains.
pub fn explain(text: &str) -> String {
    let mut told = [false; REASONS.len()];
    let mut result = String::with_capacity(text.len() * 2);
    let mut continues = false;
    for line in text.lines() {
        let content = line.trim_start();
        let indent = &line[..line.len() - content.len()];
        let bare = content.trim_start_matches("- ");
        let reason =
            REASONS.iter().position(|(start, _)| content.starts_with(start) || bare.starts_with(start));
        // fleet ends a continued line at a comment.
        if let Some(position) = reason.filter(|_| !continues)
            && !std::mem::replace(&mut told[position], true)
        {
            result.push_str(indent);
            result.push_str("# ");
            result.push_str(REASONS[position].1);
            result.push('\n');
        }
        result.push_str(line);
        result.push('\n');
        continues = line.ends_with('\\');
    }
    result
}

#[cfg(test)]
mod tests {
    use super::{REASONS, explain};
    use crate::model::Spec;
    use crate::model::etcd::{Etcd, TlsFiles};
    use crate::model::format::Format;
    use crate::model::units::{Manager, unit_files};

    #[test]
    fn a_comment_is_shown_once_and_never_inside_a_continued_line() {
        assert_eq!(
            explain("[Service]\n  Type=notify\nType=notify\nExecStart=a \\\nmode: 1\n"),
            "[Service]\n  # the unit counts as started when the agent answers or waits for other machines, or when all templates are written\n  Type=notify\n\
             Type=notify\n# the same on every machine: each one finds its own name and address\nExecStart=a \\\nmode: 1\n"
        );
    }

    #[test]
    fn every_comment_matches_a_generated_line() {
        let digest = "0".repeat(128);
        let download = format!("url=https://a.example/b,sha512={digest}").parse().unwrap();
        let mut texts = Vec::new();
        let files = TlsFiles { ca: Some("/etc/ca.pem".parse().unwrap()), ..TlsFiles::default() };
        let encrypted = Etcd::new(vec!["https://a".parse().unwrap()], None, vec![], files).unwrap();
        let local = Etcd::Local { discovery: None };
        let image = "image=a/b:1".parse().unwrap();
        for (binary, etcd) in [(Spec::default().binary, encrypted), (download, local.clone()), (image, local)]
        {
            let spec = Spec { etcd, binary, ..Spec::default() };
            for format in Format::ALL {
                texts.extend(format.files(&spec).unwrap().into_iter().map(|file| file.text));
            }
            texts.extend(unit_files(&spec, Manager::Fleet).unwrap().into_iter().map(|file| file.text));
        }
        let lines: Vec<&str> = texts.iter().flat_map(|text| text.lines()).map(str::trim_start).collect();
        for (start, _) in REASONS {
            let is_there =
                |line: &&&str| line.starts_with(start) || line.trim_start_matches("- ").starts_with(start);
            assert!(lines.iter().any(|line| is_there(&line)), "{start}");
        }
    }
}
