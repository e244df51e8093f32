//! Errors for Consul commands and flags that corediscover does not implement, each with a reason and an alternative.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use corediscover_base::shell::command_line;
use corediscover_host::hint::fault;

use super::Usage;

const NO_MESH: &str = "there is no service mesh";
const NO_MESH_ADVICE: &str = "services discover each other through DNS, for example web.service.consul; \
    for mutual TLS without sidecars or intentions, register them as Connect-native";
const NO_PEERING: &str = "there is no cluster peering";
const NO_PEERING_ADVICE: &str = "`join --wan` federates datacenters";
const PAID: &str = "it is a Consul Enterprise feature";
const PAID_ADVICE: &str = "`--help` lists the available commands";

/// Each unsupported command, with the reason and an alternative.
const COMMANDS: &[(&str, &str, &str)] = &[
    ("connect", NO_MESH, NO_MESH_ADVICE),
    ("intention", NO_MESH, NO_MESH_ADVICE),
    ("resource", NO_MESH, NO_MESH_ADVICE),
    ("troubleshoot", NO_MESH, "`doctor` checks this machine for problems"),
    ("peering", NO_PEERING, NO_PEERING_ADVICE),
    ("services export", NO_PEERING, NO_PEERING_ADVICE),
    ("services exported-services", NO_PEERING, NO_PEERING_ADVICE),
    ("services imported-services", NO_PEERING, NO_PEERING_ADVICE),
    ("operator usage", "usage counts are only available through the API", "use `GET /v1/operator/usage`"),
    ("operator utilization", PAID, PAID_ADVICE),
    ("operator audit", PAID, PAID_ADVICE),
    ("operator area", PAID, PAID_ADVICE),
    (
        "snapshot decode",
        "snapshots use a different format from Consul's",
        "`operator export` writes KV entries and services as JSON",
    ),
    ("snapshot agent", PAID, "use `snapshot schedule`"),
    ("license", PAID, PAID_ADVICE),
    ("namespace", PAID, PAID_ADVICE),
    ("partition", PAID, PAID_ADVICE),
];

/// Compose's commands that belong to `app`.
const APP_COMMANDS: &[&str] =
    &["ps", "logs", "stop", "start", "restart", "scale", "run", "cp", "stats", "rollback", "down", "ls"];

const ONE_TEMPLATE_FLAG: &str = "templated policies are attached only with --templated-policy and --var";
const TEMPLATE_ADVICE: &str = "`acl token update` replaces the existing ones unless you add --merge-policies, and \
    `acl role update` keeps them unless you add --no-merge";
const ONLY_JWT: &str = "only auth methods of the type jwt are available";
const ONLY_JWT_ADVICE: &str = "use the type jwt with OIDCDiscoveryURL or JWKSURL";

/// The top-level commands that take `-namespace` or `-partition` in Consul.
const TENANCY_COMMANDS: &[&str] =
    &["acl", "catalog", "config", "force-leave", "join", "kv", "login", "logout", "members", "services"];

/// Each unsupported flag: the first words of its command, the start of its name, the reason and an alternative.
const FLAGS: &[(&str, &str, &str, &str)] = &[
    ("acl", "templated-policy-file", ONE_TEMPLATE_FLAG, "run the command once for each templated policy"),
    ("acl", "append-templated-policy", ONE_TEMPLATE_FLAG, TEMPLATE_ADVICE),
    ("acl", "replace-templated-policy", ONE_TEMPLATE_FLAG, TEMPLATE_ADVICE),
    (
        "acl",
        "expanded",
        "tokens are shown without their rules",
        "`acl explain` shows the rule for a permission",
    ),
    (
        "acl templated-policy preview",
        "file",
        "templated policies are not read from files",
        "use --name and --var",
    ),
    ("tls ca create", "cluster-id", NO_MESH, "remove the flag"),
    ("acl", "kubernetes-", ONLY_JWT, ONLY_JWT_ADVICE),
    ("login", "aws-", ONLY_JWT, ONLY_JWT_ADVICE),
    ("debug", "since", "it needs HashiCorp's hcdiag", "use `journalctl -u corediscover-agent --since TIME`"),
];

/// Whether the arguments begin with the words of `command`.
fn is_command(given: &[String], command: &str) -> bool {
    let words: Vec<&str> = command.split(' ').collect();
    given.len() >= words.len() && words.iter().zip(given).all(|(word, given)| word == given)
}

/// Returns an explanatory error if the unknown flag is one of Consul's.
fn reason_for_flag(error: &clap::Error, given: &[String]) -> Option<anyhow::Error> {
    let ContextValue::String(argument) = error.get(ContextKind::InvalidArg)? else { return None };
    let flag = argument.strip_prefix("--")?.split('=').next()?;
    let has_tenancy = TENANCY_COMMANDS.contains(&given.first()?.as_str());
    let (reason, advice) = if has_tenancy && matches!(flag, "namespace" | "partition") {
        (PAID, "remove the flag; to separate teams, use ACL rules for prefixes of names")
    } else {
        let (.., reason, advice) = FLAGS
            .iter()
            .find(|(command, start, ..)| is_command(given, command) && flag.starts_with(*start))?;
        (*reason, *advice)
    };
    let error = fault(format!("-{flag} is not supported: {reason}"), advice);
    Some(error.context(Usage("the command line is not valid")))
}

/// Returns an explanatory error if the unknown subcommand or flag is one of Consul's, or a shell in the container image.
pub(super) fn reason(error: &clap::Error, args: &[String]) -> Option<anyhow::Error> {
    if error.kind() == ErrorKind::UnknownArgument {
        return reason_for_flag(error, args.get(1..)?);
    }
    if error.kind() != ErrorKind::InvalidSubcommand {
        return None;
    }
    let given = args.get(1..)?;
    if let Some(error) = super::entrypoint::missing_shell(given.first()?) {
        return Some(error);
    }
    if APP_COMMANDS.contains(&given.first()?.as_str()) {
        let advice = format!("run `corediscover app {}`", command_line(given));
        let error = fault(format!("`{}` is a subcommand of `app`", given[0]), advice);
        return Some(error.context(Usage("the command line is not valid")));
    }
    let (command, reason, advice) = COMMANDS.iter().find(|(command, ..)| is_command(given, command))?;
    Some(fault(format!("`{command}` is not supported: {reason}"), advice))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{COMMANDS, reason};
    use crate::cli::CommandLine;

    #[test]
    fn unsupported_commands_are_rejected_by_name() {
        for (command, ..) in COMMANDS {
            let line = format!("consul {command} list -x");
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let error = CommandLine::try_parse_from(&args).err().expect("clap should reject the command");
            let message = format!("{:#}", reason(&error, &args).expect("the command should have a reason"));
            assert!(message.contains(&format!("`{command}` is not supported: ")), "{message}");
        }
        let args = ["consul", "nope"].map(str::to_owned);
        let error = CommandLine::try_parse_from(&args).err().unwrap();
        assert!(reason(&error, &args).is_none());
    }
}
