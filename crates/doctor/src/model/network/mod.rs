//! Checks the container network: this machine's setup, the tunnels to its peers, and firewalls that override its rules.

pub mod echo;
pub mod firewall;
pub mod peers;

use corediscover_network::model::status::{Problem, ProblemKind, Status};

use super::exposure::{OpenPort, audience};
use super::{Check, Finding, one_line};

pub const NAME: &str = "network";

/// Reports the problems that `network status` reports too.
pub fn judge(status: &Status) -> Check {
    Check::of(NAME, status.problems.iter().map(finding).collect())
}

fn finding(problem: &Problem) -> Finding {
    let cause = match problem.kind {
        ProblemKind::Stopped => {
            "without the unit, new machines and networks are not added, and nothing is repaired"
        }
        ProblemKind::Cluster => {
            "the machine gets its blocks and its peers from the cluster, through its agent"
        }
        ProblemKind::Device => {
            "the unit could not set up the kernel, or another program has changed the setup"
        }
        ProblemKind::Mtu => {
            "encrypted packets that do not fit the underlying interface are fragmented or lost"
        }
        ProblemKind::Overlap => "an address that two routes cover is reachable through only one of them",
        ProblemKind::Firewall => {
            "these rules forward and isolate the containers' traffic; reloading a firewall can remove them"
        }
        ProblemKind::Docker => "containers can join a network only if this machine's Docker has it",
        ProblemKind::Leftover => "Docker cannot remove a network while containers are attached to it",
        ProblemKind::Applications => {
            "the names of applications resolve to stable addresses, which this machine forwards to containers"
        }
        ProblemKind::FullBlock => "each container needs an address from this machine's block",
    };
    let create = if problem.kind.is_warning() { Finding::warning } else { Finding::error };
    create(&problem.message, cause, shell_line(&problem.fix))
}

/// Makes an instruction safe to paste into a shell. It becomes a comment, unless it only says to run one command.
fn shell_line(instruction: &str) -> String {
    let instruction = one_line(instruction);
    match instruction.split('`').collect::<Vec<_>>()[..] {
        ["run ", command, ""] => command.to_owned(),
        _ => format!("# {instruction}"),
    }
}

/// Reports a machine that does not take part in its cluster's network.
pub fn not_joined() -> Check {
    let finding = Finding::warning(
        "the cluster has a container network, but this machine is not part of it",
        "this machine and its containers cannot reach the container addresses that DNS and the catalog return",
        "corediscover fleet up --network # on your workstation",
    );
    Check::of(NAME, vec![finding])
}

/// Describes WireGuard's socket, which exists as long as the device does.
pub fn open_port(status: &Status) -> Option<OpenPort> {
    let socket = ([0, 0, 0, 0], status.device.and(status.settings)?.port).into();
    Some(OpenPort {
        service: "WireGuard (UDP)".to_owned(),
        reachable_by: audience(socket).to_owned(),
        address: socket.to_string(),
        protected_by: Some("the machines' WireGuard keys".to_owned()),
        anonymous_access: Some("no access".to_owned()),
        close: None,
    })
}

#[cfg(test)]
mod tests;
