//! The top-level `--help`, which groups the commands by task. clap itself can only print one flat list.

/// The commands that most people need, in the order in which they need them. They fit on the first screen.
const FIRST: [(&str, &str); 10] = [
    ("fleet up HOST...", "Turn machines with SSH and systemd into a cluster"),
    ("cloud-init", "Or print user-data with which machines form one"),
    ("up", "Or try a cluster on this computer"),
    ("status", "Show the machines, the services and any problems"),
    ("ui", "Open the web interface"),
    ("explain NAME", "Explain why a name does or does not resolve"),
    ("deploy", "Run a Compose file on the cluster"),
    ("app ps", "List the application's replicas"),
    ("app logs", "Print the application's logs"),
    ("fleet doctor", "Check all machines, and suggest fixes"),
];

/// The headings and their commands, with the everyday commands first.
pub(super) const GROUPS: &[(&str, &[&str])] = &[
    (
        "Everyday commands",
        &["status", "ui", "members", "doctor", "explain", "catalog", "services", "kv", "network", "maint"],
    ),
    ("Run applications", &["deploy", "app", "acme"]),
    (
        "Set up a cluster",
        &["up", "fleet", "cluster", "migrate", "serve-provision", "address", "resolved", "uninstall"],
    ),
    (
        "Generate user-data and units",
        &[
            "cloud-init",
            "ignition",
            "butane",
            "cloud-config",
            "units",
            "compose",
            "sysext",
            "vagrant",
            "cmd:run",
            "lint",
            "diff",
        ],
    ),
    (
        "Run a component",
        &["agent", "bootstrap", "registrator", "template", "proxy", "scheduler", "pass-tokens"],
    ),
    (
        "Operate a cluster",
        &[
            "join",
            "leave",
            "force-leave",
            "operator",
            "alerts",
            "snapshot",
            "reboot",
            "reload",
            "validate",
            "config",
        ],
    ),
    ("Secure a cluster", &["acl", "login", "logout", "ui-token", "keygen", "keyring", "tls"]),
    ("Automate", &["watch", "lock", "exec", "event"]),
    ("Troubleshoot", &["monitor", "info", "rtt", "debug"]),
    ("Other commands", &["completions", "man", "version"]),
];

/// Replaces the flat list of commands in the help of `root` with [`GROUPS`].
pub(super) fn grouped(root: clap::Command) -> clap::Command {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let mut lines = vec!["{about-with-newline}\n{usage-heading} {usage}".to_owned()];
    lines.push(format!("\n{header}Start here:{header:#}"));
    let first_width = FIRST.iter().map(|(command, _)| command.len()).max().unwrap_or_default();
    lines.extend(
        FIRST.map(|(command, about)| format!("  {literal}{command:<first_width$}{literal:#}  {about}")),
    );
    for (heading, names) in GROUPS {
        lines.push(format!("\n{header}{heading}:{header:#}"));
        for name in *names {
            let about = root.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.map_or_default(ToString::to_string);
            lines.push(format!("  {literal}{name:<width$}{literal:#}  {about}"));
        }
    }
    lines.push(format!("\n{header}Options:{header:#}\n{{options}}"));
    lines.push("\nRun `corediscover help COMMAND` for the flags of a command.".to_owned());
    root.help_template(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::CommandLine;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let root = CommandLine::command();
        let mut commands: Vec<&str> = root.get_subcommands().map(clap::Command::get_name).collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
    }

    #[test]
    fn first_screen_has_the_first_commands_and_they_exist() {
        let help = grouped(CommandLine::command()).term_width(80).render_help().to_string();
        let screen = help.lines().take(20).collect::<Vec<_>>().join("\n");
        for (line, _) in FIRST {
            assert!(screen.contains(&format!("  {line} ")), "{screen}");
            let words = std::iter::once("corediscover").chain(line.split(' '));
            assert!(CommandLine::command().try_get_matches_from(words).is_ok(), "{line}");
        }
    }

    /// Needed because clap does not wrap the text of a help template.
    #[test]
    fn help_fits_in_80_columns() {
        let help = grouped(CommandLine::command()).term_width(80).render_help().to_string();
        let long: Vec<&str> = help.lines().filter(|line| line.chars().count() > 80).collect();
        assert_eq!(long, [""; 0]);
    }
}
