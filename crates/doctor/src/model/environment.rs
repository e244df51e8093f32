//! Adapts fixes to the machine on which they are printed.
//!
//! The checks write their fixes for root on a Debian machine with our units. Where no command can do the same, the
//! step becomes a comment, which is safe to paste into a shell.

use corediscover_base::shell::quote;

use super::{one_line, split_comment, with_sudo};

/// The programs that fixes use and that a machine may lack.
pub const TOOLS: [&str; 4] = ["sudo", "apt-get", "etcdctl", "curl"];
const DEFAULT_AGENT: &str = "http://127.0.0.1:8500";
const RELOAD: &str = "systemctl reload-or-restart corediscover-agent.service";
/// The commands for the agent's unit, each with its purpose and with Docker's subcommand for that purpose.
const UNIT_COMMANDS: [(&str, &str, &str); 4] = [
    ("systemctl restart corediscover-agent.service", "restart the agent", "restart"),
    ("systemctl start corediscover-agent.service", "start the agent", "start"),
    ("systemctl cat corediscover-agent.service", "read the agent's flags", "inspect"),
    ("journalctl -u corediscover-agent.service -n 50", "read the agent's log", "logs --tail 50"),
];
/// The programs that manage a machine, and are missing or have no effect in a container.
const HOST_TOOLS: [&str; 7] =
    ["systemctl", "journalctl", "timedatectl", "apt-get", "groupadd", "iptables", "ip6tables"];

/// The program that runs the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Supervisor {
    /// systemd, with our unit.
    Systemd,
    /// A container engine. `doctor` runs in the container too.
    Container,
    /// A shell, or a unit that the operator wrote.
    Other,
}

/// The properties of a machine and a user that decide whether a command works.
#[derive(Debug, Clone)]
pub struct Environment {
    /// The quoted path of this binary, which is often not in the `PATH` of sudo.
    pub program: String,
    /// The URL of the agent.
    pub agent: String,
    /// The variables for the token file and the TLS options of `doctor`. sudo would not pass them on.
    pub variables: Vec<(&'static str, String)>,
    pub supervisor: Supervisor,
    /// Whether the machine has the scheduler, without which `fleet` does not use the local agent by default.
    pub has_scheduler: bool,
    /// Whether the user's shell runs as root.
    pub is_root: bool,
    /// Those of [`TOOLS`] that are not installed.
    pub missing: Vec<&'static str>,
}

impl Environment {
    /// Rewrites a command line and its comment.
    pub(super) fn fix(&self, line: &str) -> String {
        if line.starts_with("# ") {
            return line.to_owned();
        }
        let (command, comment) = split_comment(line);
        // Under sudo, the command would not find the operator's SSH keys.
        if comment == Some("on your workstation") {
            return line.to_owned();
        }
        let is_remote = comment.is_some_and(|comment| comment.starts_with("on "));
        let mut remarks: Vec<String> = comment.into_iter().map(str::to_owned).collect();
        let command = match self.supervisor {
            Supervisor::Container => self.without_unit(command, &mut remarks),
            Supervisor::Other if !is_remote => self.without_unit(command, &mut remarks),
            _ => command.to_owned(),
        };
        let uses = |tool: &str| command.split(' ').any(|word| word == tool);
        let lacks = |tool: &'static str| !is_remote && uses(tool) && self.missing.contains(&tool);
        if command.is_empty() {
            return format!("# {}", remarks.join("; "));
        }
        // A line break in a quoted file name would end these comments.
        if self.supervisor == Supervisor::Container && HOST_TOOLS.into_iter().any(uses) {
            return format!("# outside the container, run as root: {}", one_line(line));
        }
        if lacks("apt-get") {
            return format!(
                "# this machine has no apt-get, so adapt this to its package manager: {}",
                one_line(line)
            );
        }
        remarks.extend(
            TOOLS.into_iter().filter(|&tool| lacks(tool)).map(|tool| format!("install {tool} first")),
        );
        let mut command = self.with_own_binary(&command, is_remote);
        if !self.is_root && self.supervisor != Supervisor::Container {
            if self.missing.contains(&"sudo") {
                remarks.push("as root".to_owned());
            } else {
                command = with_sudo(&command);
            }
        }
        if remarks.is_empty() { command } else { format!("{command} # {}", remarks.join("; ")) }
    }

    /// Rewrites the hint for a skipped check.
    pub(super) fn hint(&self, hint: &str) -> String {
        if self.missing.contains(&"sudo") {
            hint.replace("with sudo", "as root").replace("use sudo", "run this command as root")
        } else {
            hint.to_owned()
        }
    }

    /// Replaces a final command for the agent's unit with a remark.
    fn without_unit(&self, command: &str, remarks: &mut Vec<String>) -> String {
        for (ending, purpose, subcommand) in UNIT_COMMANDS {
            let Some(rest) = command.strip_suffix(ending) else { continue };
            let then = if rest.is_empty() { "" } else { "then " };
            let means = if self.supervisor == Supervisor::Container {
                format!("with `docker {subcommand} CONTAINER` on its host")
            } else {
                "by hand, because it does not run as corediscover-agent.service".to_owned()
            };
            remarks.insert(0, format!("{then}{purpose} {means}"));
            return rest.trim_end_matches([' ', '&', ';']).to_owned();
        }
        command.replace(RELOAD, &format!("{} reload", self.program))
    }

    /// Makes a command of ours find this binary, and the agent that `doctor` has examined.
    fn with_own_binary(&self, command: &str, is_remote: bool) -> String {
        let (program, agent) = (&self.program, quote(&self.agent));
        let own = format!("{program} ");
        let Some(arguments) = command.strip_prefix("corediscover ").or_else(|| command.strip_prefix(&own))
        else {
            return command.to_owned();
        };
        let variables = self.variables.iter().filter(|_| !is_remote);
        let mut words: Vec<String> =
            variables.map(|(name, value)| format!("{name}={}", quote(value))).collect();
        words.push(match arguments.strip_prefix("fleet ") {
            Some(rest) if !self.has_scheduler => format!("{program} fleet --endpoint {agent} {rest}"),
            _ if is_remote || self.agent == DEFAULT_AGENT => format!("{program} {arguments}"),
            _ => format!("CONSUL_HTTP_ADDR={agent} {program} {arguments}"),
        });
        words.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::{DEFAULT_AGENT, Environment, RELOAD, Supervisor, TOOLS};
    use crate::model::coverage::Reason;
    use crate::model::exposure::SECURE;

    fn member() -> Environment {
        Environment {
            program: "/opt/c".to_owned(),
            agent: DEFAULT_AGENT.to_owned(),
            variables: Vec::new(),
            supervisor: Supervisor::Systemd,
            has_scheduler: true,
            is_root: false,
            missing: Vec::new(),
        }
    }

    #[test]
    fn own_commands_find_the_binary_and_the_agent() {
        assert_eq!(
            member().fix("corediscover fleet undrain a # b"),
            "sudo sh -c '/opt/c fleet undrain a' # b"
        );
        assert_eq!(member().fix(SECURE), SECURE);
        let other =
            Environment { agent: "http://a:1".to_owned(), has_scheduler: false, is_root: true, ..member() };
        assert_eq!(other.fix("corediscover fleet cat a"), "/opt/c fleet --endpoint http://a:1 cat a");
        assert_eq!(other.fix("/opt/c status"), "CONSUL_HTTP_ADDR=http://a:1 /opt/c status");
        assert_eq!(other.fix("/opt/c doctor # on b"), "/opt/c doctor # on b");
    }

    #[test]
    fn own_commands_on_this_machine_get_the_options_of_doctor() {
        let variables = vec![("CONSUL_CACERT", "/a b".to_owned())];
        let root = Environment { variables, is_root: true, ..member() };
        assert_eq!(root.fix("corediscover status"), "CONSUL_CACERT='/a b' /opt/c status");
        for line in ["/opt/c doctor # on b", RELOAD] {
            assert_eq!(root.fix(line), line);
        }
    }

    #[test]
    fn container_gets_neither_sudo_nor_commands_of_systemd() {
        let container =
            Environment { supervisor: Supervisor::Container, missing: TOOLS.to_vec(), ..member() };
        for (line, expected) in [
            (RELOAD, "/opt/c reload"),
            (
                "journalctl -u corediscover-agent.service -n 50",
                "# read the agent's log with `docker logs --tail 50 CONTAINER` on its host",
            ),
            (
                "rm a && systemctl restart corediscover-agent.service",
                "rm a # then restart the agent with `docker restart CONTAINER` on its host",
            ),
            ("systemctl start docker", "# outside the container, run as root: systemctl start docker"),
        ] {
            assert_eq!(container.fix(line), expected);
        }
        for reason in [Reason::Root, Reason::Token] {
            assert!(!container.hint(&reason.skip("", "").fix).contains("sudo"));
        }
    }

    #[test]
    fn missing_programs_are_named() {
        let bare = Environment { missing: TOOLS.to_vec(), ..member() };
        assert_eq!(bare.fix("etcdctl del a"), "etcdctl del a # install etcdctl first; as root");
        assert!(bare.fix("apt-get install -y a").starts_with("# this machine has no apt-get"));
    }
}
