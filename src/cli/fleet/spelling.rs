//! Rewrites the command lines of `fleet` and `fleetctl` into the form that clap expects.

use clap::{Arg, Args as _, Command};

use crate::cli::NAME;
use crate::cli::arguments::{is_one_dash_flag, settle_switches};

/// `args` begins with the binary's name and `fleet`. fleetctl also accepts Go's spellings of flags.
pub(in crate::cli) fn normalise(args: &mut Vec<String>, is_fleetctl: bool) {
    let (subcommand, end) = scan(args);
    let verbatim = args.split_off(end);
    let is_exec = subcommand.is_some_and(|at| args[at] == "exec");
    for arg in args.iter_mut().skip(2) {
        // clap would read Docker's `-it` as the SSH key `t`.
        if is_exec && matches!(arg.as_str(), "-it" | "-ti" | "-iT" | "-Ti") {
            "--tty".clone_into(arg);
        }
        // The agent's hints name `-token-file` with one dash.
        if (is_fleetctl && is_one_dash_flag(arg)) || arg.starts_with("-token-file") {
            arg.insert(0, '-');
        }
    }
    if is_fleetctl {
        // Otherwise, clap's usage lines would begin with `fleetctl fleet`.
        NAME.clone_into(&mut args[0]);
        let flag = args[..subcommand.unwrap_or(end)].iter().position(|arg| arg == "--version" || arg == "-v");
        if let Some(at) = subcommand.filter(|at| args[*at] == "version").or(flag) {
            args.splice(1..=at, ["version".to_owned()]);
        } else if subcommand.is_none() && verbatim.is_empty() {
            args.retain(|arg| arg != "-h" && arg != "--h" && arg != "--help");
            args.push("--help".to_owned());
        }
        settle_switches(args);
    }
    if verbatim.first().is_some_and(|first| first != "--") {
        args.push("--".to_owned());
    }
    args.extend(verbatim);
}

/// Returns the position of the subcommand, and the position at which our own flags end. They end at `--`, and at
/// the remote command of `ssh` or `exec`.
fn scan(args: &[String]) -> (Option<usize>, usize) {
    let flags = super::ssh::Args::augment_args(super::MachineArgs::augment_args(Command::new(NAME)));
    let exec_flags = super::exec::Args::augment_args(Command::new(NAME));
    let mut subcommand: Option<usize> = None;
    let mut has_target = false;
    let mut words = args.iter().enumerate().skip(2);
    while let Some((at, word)) = words.next() {
        let name = word.trim_start_matches('-');
        if word == "--" {
            return (subcommand, at);
        }
        let is_exec = subcommand.is_some_and(|at| args[at] == "exec");
        if word.starts_with('-') {
            has_target |= !is_exec && matches!(name.split('=').next(), Some("unit" | "machine"));
            if flags.get_arguments().chain(exec_flags.get_arguments()).any(|flag| takes_next_word(flag, name))
            {
                words.next();
            }
            continue;
        }
        match subcommand {
            None => subcommand = Some(at),
            Some(position) if has_target && (is_exec || args[position] == "ssh") => return (subcommand, at),
            Some(_) => has_target = true,
        }
    }
    (subcommand, args.len())
}

fn takes_next_word(flag: &Arg, name: &str) -> bool {
    let is_meant = flag.get_long() == Some(name)
        || flag.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
        || flag.get_short().is_some_and(|letter| name.chars().eq([letter]));
    is_meant && flag.get_action().takes_values() && !flag.is_require_equals_set()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::cli::{CommandLine, arguments};

    fn normalised(line: &str) -> Vec<String> {
        arguments::normalise(line.split(' ').map(Into::into).collect()).unwrap()
    }

    #[test]
    fn go_flags_are_rewritten_and_remote_commands_are_not() {
        for (typed, expected) in [
            ("fleetctl", "fleet --help"),
            ("fleetctl -tunnel a -h", "fleet --tunnel a --help"),
            ("fleetctl -tunnel a version", "version"),
            ("fleetctl -version", "version"),
            ("fleetctl -tunnel a start ssh -no-block=true", "fleet --tunnel a start ssh --no-block"),
            ("fleetctl ssh -unit web find -name a", "fleet ssh --unit web -- find -name a"),
            ("corediscover fleet exec -i key db cli -i 1 -it", "fleet exec -i key db -- cli -i 1 -it"),
            (
                "fleetctl exec -machine a db -workdir / ls -la",
                "fleet exec --machine a db --workdir / -- ls -la",
            ),
            ("corediscover fleet exec -it db sh", "fleet exec --tty db -- sh"),
            ("fleetctl ssh a -- ls -la", "fleet ssh a -- ls -la"),
            ("corediscover fleet -i key ssh a --stdin ls -A", "fleet -i key ssh a --stdin -- ls -A"),
        ] {
            assert_eq!(normalised(typed)[1..].join(" "), expected);
        }
    }

    #[test]
    fn flags_of_fleetctl_are_accepted() {
        for line in [
            "-debug=true -driver API -request-timeout 5 -ssh-timeout 2.5 list-units --l",
            "-ca-file a -cert-file b -key-file c -strict-host-key-checking list-machines",
            "journal -sudo -output json -ssh-port 2222 -f web",
            "journal -since -1h web@ db",
            "exec -T db cli --user x -- --help",
            "status -no-block web",
            "submit -no-block web",
            "ssh -machine 0123 uptime",
        ] {
            let error = CommandLine::try_parse_from(normalised(&format!("fleetctl {line}"))).err();
            assert!(error.is_none(), "{line}: {error:?}");
        }
    }
}
