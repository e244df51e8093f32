//! Implements `--explain`, which annotates the generated output with explanatory comments.
//!
//! All formats except JSON have `#` comments, so one table is enough: each comment goes above the first line with its prefix.

/// Pairs of a line prefix (without indentation and list dashes) and the comment that explains the line.
const REASONS: &[(&str, &str)] = &[
    // The network's unit. These entries come first, because the general ones below also match its lines.
    (
        "EnvironmentFile=-/etc/corediscover/network.env",
        "optional settings for this machine, which override those of the unit",
    ),
    ("RuntimeDirectory=corediscover-network", "holds the lock and the report for `network status`"),
    ("StateDirectory=corediscover-network", "holds the private key, and the peers for the next boot"),
    ("ExecStartPre=+/bin/sh -c 'touch", "the + runs this command outside the sandbox"),
    (
        "CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW",
        "to configure devices, routes and iptables, and to read the agent's token",
    ),
    ("ReadWritePaths=/proc/sys/net", "for the settings of the bridges, and the lock of iptables"),
    // Units.
    (
        "Wants=network-online.target",
        "Wants rather than Requires: the agent itself waits for the network and for the other machines",
    ),
    (
        "Wants=docker.service corediscover-agent.service",
        "Wants rather than Requires: the registrator itself waits for Docker and the agent, and keeps running if they stop",
    ),
    (
        "Wants=docker.service",
        "Wants rather than Requires: without Docker, the machine keeps its current binary",
    ),
    ("Requires=corediscover-install.service", "installs the binary before it is needed"),
    ("After=", "only sets the order; units that do not exist are ignored"),
    (
        "Before=docker.service",
        "Docker's configuration refers to an address that this unit must recreate after each boot",
    ),
    (
        "ConditionFileIsExecutable=",
        "skipped if the binary is not installed yet, as on first boot; Docker does not use the resolver at that \
         point",
    ),
    (
        "AssertFileIsExecutable=",
        "if the binary is missing, the unit fails with a clear message instead of restarting forever",
    ),
    ("StartLimitInterval", "no restart limit: a machine may have to wait a long time for the others"),
    (
        "Type=notify",
        "the unit counts as started once the agent is serving or waiting for peers, or once all templates are rendered",
    ),
    ("TimeoutStartSec=0", "no start timeout: its dependencies, such as the other machines, may come up late"),
    ("TimeoutStopSec=", "gives the agent time to leave the cluster before it is killed"),
    (
        "KillMode=mixed",
        "only the main process is signalled, so that it does not take its interrupted commands for failures",
    ),
    (
        "RestartKillSignal=",
        "a restart sends another signal than a stop, so that the agent can distinguish them",
    ),
    (
        "Environment=COREDISCOVER_SKIP_LEAVE",
        "during a restart, the agent stays in the cluster and its services stay registered",
    ),
    ("Environment=COREDISCOVER_WAN_CLOSED", "port 8302 stays closed until the cluster is federated"),
    (
        "EnvironmentFile=/etc/environment",
        "provides this machine's address, in a variable with the same name on all machines",
    ),
    (
        "ExecStartPre=/bin/sh -c 'test -n",
        "without an address, other machines could not reach the agent, so it must not start",
    ),
    (
        "ExecStartPre=/bin/sh -c 'if test",
        "if there is no binary for this machine's architecture, the unit fails before it changes anything",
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
        "/etc/docker must be writable: the DNS server for containers is configured there",
    ),
    (
        "CapabilityBoundingSet=CAP_CHOWN",
        "to read the agent's tokens, and to give the registrator's token to the group docker",
    ),
    (
        "RuntimeDirectory=corediscover-tokens",
        "holds a copy of each unit's token, which unprivileged users cannot read",
    ),
    ("PrivateNetwork=", "the unit only copies files, so it has no network"),
    ("ExecStopPost=-", "reverts this unit's configuration changes"),
    (
        "ExecStart=/bin/sh -c 'pause=",
        "retried on every boot until it succeeds: there may be no network yet, or another program may have locked apt",
    ),
    (
        "ExecStart=/bin/sh -c 'cd",
        "retried with backoff; the new binary replaces the old one atomically; if all attempts fail, the old one is kept",
    ),
    ("ExecStart=", "the same on every machine: each machine detects its own name and address"),
    ("ExecReload=", "systemctl reload reloads the configuration files"),
    ("Restart=on-failure", "restarts after a crash, but not after a normal stop"),
    ("Restart=always", "the service should never exit, so it is always restarted"),
    (
        "PermissionsStartOnly=yes",
        "the ExecStartPre commands run as root; the main process switches to its own user",
    ),
    (
        "ExecStartPre=/bin/sh -c 'id",
        "creates the service's user; systemd can only do that itself since version 232",
    ),
    (
        "ExecStartPre=/bin/sh -c 'cd /var/lib",
        "creates the directory for the Raft log, replica and machine identity, and migrates data from systemd's private directory",
    ),
    ("Environment=COREDISCOVER_USER=", "the process switches to this user before it does anything else"),
    ("SystemCallFilter=~a", "system calls that the program does not need"),
    ("WatchdogSec=", "if the executor hangs, systemd kills it and stops the exclusive units"),
    ("RuntimeDirectory=", "a directory that only this unit can read, removed when the unit stops"),
    ("ExecStartPre=+", "runs as root, because the unit's own user is not allowed to read the etcd files"),
    (
        "LimitNOFILE=",
        "each connection needs a file descriptor, and the default of 1024 is too low for an agent",
    ),
    ("DynamicUser=yes", "runs as an unprivileged user that only exists while the unit runs"),
    ("StateDirectory=", "/var/lib/corediscover: the Raft log, the replica and this machine's identity"),
    ("StateDirectoryMode=", "restricts access, because the Raft log contains all KV values"),
    ("AmbientCapabilities=", "the only root privilege that is needed: to use port 53 for DNS"),
    ("SupplementaryGroups=docker", "gives access to Docker"),
    ("NoNewPrivileges=yes", "this and the following lines forbid everything that the program does not need"),
    ("ProtectSystem=strict", "the file system is read-only, except for the directories listed here"),
    ("ReadWritePaths=", "the only directory that the program writes to"),
    ("PartOf=", "stops and starts with the agent, so that the resolver never queries a stopped agent"),
    ("ConditionPathIsDirectory=", "skips this unit on machines without systemd-resolved"),
    ("RemainAfterExit=yes", "the unit stays active after its commands have finished, until it is stopped"),
    ("Global=true", "runs on all machines, including new ones"),
    ("WantedBy=", "starts the unit at every boot"),
    (
        "Upholds=",
        "a system extension cannot enable units, so this target starts them, and restarts them if they stop",
    ),
    // cloud-config.
    ("etcd2:", "the machines run their own etcd, and use it to discover each other"),
    ("discovery:", "the etcd members find each other with this URL at their first start"),
    ("advertise_client_urls:", "coreos-cloudinit replaces the variable with this machine's address"),
    ("fleet:", "lets you start units across the cluster from any machine"),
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
    (
        "path: \"/etc/corediscover/cluster-key",
        "the cluster key: whoever can read this document can take over the cluster",
    ),
    // Butane.
    ("variant:", "the operating system"),
    ("overwrite:", "replaces the file if the image already has one"),
    ("mode: 384", "0600 as a decimal number: only root can read the file"),
    ("mode:", "0755 as a decimal number, because versions of YAML differ on octal numbers"),
    ("hash:", "the download is rejected if its digest differs"),
    ("enabled:", "starts the unit at every boot"),
    // compose.
    ("network_mode:", "the agent uses the machine's own addresses"),
    ("restart: \"always\"", "restarts the container after a crash and after a boot"),
    ("stop_grace_period:", "gives the agent time to leave the cluster before it is killed"),
    ("read_only:", "the container can only write to its volume"),
    ("COREDISCOVER_DATA_DIR:", "commands in this container find their ACL token in the agent's volume"),
    ("COREDISCOVER_WAN_CLOSED:", "port 8302 stays closed until the cluster is federated"),
    ("cap_drop:", "drops all root privileges"),
    ("cap_add:", "adds back the capability to bind port 53 for DNS"),
    ("\"DAC_OVERRIDE\"", "adds back the capability to read the etcd files regardless of their owner"),
    (
        "- \"corediscover:/data\"",
        "keeps the Raft log, the replica and this machine's identity when the container is replaced",
    ),
    ("- \"/etc/machine-id:", "identifies this machine when the initial servers are chosen"),
    ("- \"/var/run/docker.sock:", "gives access to Docker"),
    (
        "- \"label=disable\"",
        "SELinux would otherwise deny access to the mounted files and to Docker's socket",
    ),
    // Vagrant.
    (
        "machine.vm.network",
        "the address that other machines use; the box's default network has the same address on every machine",
    ),
    ("machine.vm.provision \"shell\"", "runs the same script on all machines"),
];

/// Adds the comments to `text`. Each is shown once, above the first line that it explains.
pub fn explain(text: &str) -> String {
    let mut explained = [false; REASONS.len()];
    let mut result = String::with_capacity(text.len() * 2);
    let mut continues = false;
    for line in text.lines() {
        let content = line.trim_start();
        let indent = &line[..line.len() - content.len()];
        let bare = content.trim_start_matches("- ");
        let reason =
            REASONS.iter().position(|(start, _)| content.starts_with(start) || bare.starts_with(start));
        // Never insert a comment inside a continued line, because fleet's parser ends the line there.
        if let Some(position) = reason.filter(|_| !continues)
            && !std::mem::replace(&mut explained[position], true)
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
    use corediscover_base::cluster_key::ClusterKey;

    use super::{REASONS, explain};
    use crate::model::Spec;
    use crate::model::etcd::{Etcd, TlsFiles};
    use crate::model::format::Format;
    use crate::model::units::{Manager, unit_files};

    #[test]
    fn comments_appear_once_and_never_inside_a_continued_line() {
        assert_eq!(
            explain("[Service]\n  Type=notify\nType=notify\nExecStart=a \\\nmode: 1\n"),
            "[Service]\n  # the unit counts as started once the agent is serving or waiting for peers, or once all templates are rendered\n  Type=notify\n\
             Type=notify\n# the same on every machine: each machine detects its own name and address\nExecStart=a \\\nmode: 1\n"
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
        let selected = format!("arch=aarch64,url=https://a.example/b,sha512={digest}").parse().unwrap();
        let binaries = [download, image, selected].map(|binary| (binary, local.clone()));
        for (binary, etcd) in binaries.into_iter().chain([(Spec::default().binary, encrypted)]) {
            let spec = Spec { etcd, binary, ..Spec::default() };
            for format in Format::ALL {
                texts.extend(format.files(&spec).unwrap().into_iter().map(|file| file.text));
            }
            texts.extend(unit_files(&spec, Manager::Fleet).unwrap().into_iter().map(|file| file.text));
        }
        let mut secure =
            Spec { secure: true, scheduler: true, key: ClusterKey::new(&[7; 32]).ok(), ..Spec::default() };
        secure.network.enabled = Some(true);
        for format in Format::ALL {
            texts.extend(format.files(&secure).unwrap().into_iter().map(|file| file.text));
        }
        let lines: Vec<&str> = texts.iter().flat_map(|text| text.lines()).map(str::trim_start).collect();
        for (start, _) in REASONS {
            let is_there =
                |line: &&&str| line.starts_with(start) || line.trim_start_matches("- ").starts_with(start);
            assert!(lines.iter().any(|line| is_there(&line)), "{start}");
        }
    }
}
