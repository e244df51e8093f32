//! Tests the commands that reach an agent from the workstation, through an sshd that forwards nothing.

mod commands;
mod ui;

use std::fs::{self, File};

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::{Value, json};

use super::machine::{Machine, User};
use crate::support::machine::TIMEOUT;
use crate::support::netns::Network;
use crate::support::{Running, decode_output, eventually, shell};

/// A workstation that remembers the machines `web-1`, `web-2` and so on as the cluster `prod`.
struct Site {
    network: Network,
    user: User,
    machines: Vec<Machine>,
    cluster_id: String,
}

impl Site {
    /// `flags` are those of `fleet up`.
    fn new(count: usize, flags: &str) -> Self {
        let (network, user) = (Network::new(count, 1), User::new());
        let machine = |number: usize| {
            let address = (network.address(number), 22).into();
            let machine = Machine::at(&format!("{number}-host"), address, network.launcher(number));
            machine.configure("DisableForwarding yes\nMaxSessions 1");
            machine.authorize(&user.key()).start()
        };
        let machines: Vec<Machine> = (0..count).map(machine).collect();
        let names: Vec<String> = (1..=count).map(|number| format!("web-{number}")).collect();
        let alias = |(name, machine): (&String, &Machine)| {
            format!("Host {name}\nHostName {}\n", machine.address.ip())
        };
        let aliases: String = names.iter().zip(&machines).map(alias).collect();
        let mut site = Self { network, user, machines, cluster_id: String::new() };
        site.write(".ssh/config", &format!("StrictHostKeyChecking accept-new\n{aliases}"));
        site.run(&format!("corediscover fleet up --timeout 1m {flags} {}", names.join(" ")));
        let members = site.run("corediscover members --detailed --machines web-1 --ssh-timeout 1m");
        members.split("cluster=").nth(1).unwrap().split(',').next().unwrap().clone_into(&mut site.cluster_id);
        site.remember(&json!({ "prod": site.entry(&site.cluster_id) }));
        site
    }

    fn entry(&self, cluster_id: &str) -> Value {
        let machines = self.machines.iter().zip(1..).map(|(machine, number)| {
            (machine.read("machine-id").trim().to_owned(), json!(format!("web-{number}")))
        });
        json!({ "ID": cluster_id, "Machines": machines.collect::<serde_json::Map<_, _>>() })
    }

    fn remember(&self, clusters: &Value) {
        fs::create_dir_all(self.user.home.path().join(".config/corediscover")).unwrap();
        self.write(
            ".config/corediscover/clusters.json",
            &json!({ "Clusters": clusters, "format": 1 }).to_string(),
        );
    }

    fn write(&self, name: &str, text: &str) {
        write_atomic(&self.user.home.path().join(name), text.as_bytes(), MODE_PRIVATE).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.user.home.path().join(name)).unwrap_or_default()
    }

    fn command(&self, line: &str) -> std::process::Command {
        let mut command = shell(self.user.home.path(), line);
        command.env("HOME", self.user.home.path()).env("USER", "root");
        command
    }

    /// Asserts the exit status and a part of the output of a command line. Returns stdout.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, part: &str) -> String {
        let _inside = self.network.enter();
        let (found, stdout, stderr) = decode_output(&self.command(line).output().unwrap());
        let has_part = stdout.contains(part) || stderr.contains(part);
        assert!(found == code && has_part, "{line}: {found}: {stdout}{stderr}");
        stdout
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        self.expect(line, 0, "")
    }

    /// Starts a command, whose stdout and stderr go to the file `name`.
    fn start(&self, name: &str, line: &str) -> Running {
        let _inside = self.network.enter();
        let log = File::create(self.user.home.path().join(name)).unwrap();
        Running::start(
            name,
            self.command(&format!("exec {line}")).stderr(log.try_clone().unwrap()).stdout(log),
        )
    }

    /// Waits until a file has this part, and returns the whole line.
    #[track_caller]
    fn line_with(&self, name: &str, part: &str) -> String {
        eventually(TIMEOUT, &format!("{name} has `{part}`"), || {
            self.read(name)
                .split_inclusive('\n')
                .find(|line| line.contains(part))?
                .strip_suffix('\n')
                .map(str::to_owned)
        })
    }
}
