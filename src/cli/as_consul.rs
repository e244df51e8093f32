//! Help and usage errors in Consul's style, for when the binary is invoked as `consul`.

use std::error::Error as _;
use std::fmt::Write as _;

use clap::CommandFactory as _;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::{CommandLine, EXIT_FAILED, EXIT_SUCCESS, Output};

/// Exit code for a missing or unknown command.
const EXIT_UNKNOWN: u8 = 127;
/// Width of the name column in the command list: the longest name plus four spaces.
const NAME_WIDTH: usize = "force-leave".len() + 4;

/// The Consul commands that are implemented.
const COMMANDS: &[&str] = &[
    "acl",
    "agent",
    "catalog",
    "config",
    "debug",
    "event",
    "exec",
    "force-leave",
    "info",
    "join",
    "keygen",
    "keyring",
    "kv",
    "leave",
    "lock",
    "login",
    "logout",
    "maint",
    "members",
    "monitor",
    "operator",
    "reload",
    "rtt",
    "services",
    "snapshot",
    "tls",
    "validate",
    "version",
    "watch",
];

/// Handles a clap error, which is either a help request or a usage error. Returns the exit code.
pub(super) fn report_usage(error: &clap::Error, args: &[String], output: &mut Output) -> anyhow::Result<u8> {
    // Consul has no `help` command.
    let command = args.get(1).filter(|word| *word != "help").and_then(|_| command_of(args));
    let help = command.map(|mut command| command.render_help().to_string());
    match (error.kind(), help) {
        (ErrorKind::DisplayHelp, Some(help)) => output.data(&help)?,
        (ErrorKind::DisplayHelp, None) if args.get(1).is_some_and(|word| word.starts_with('-')) => {
            output.data(&list()?)?;
        }
        (_, None) => {
            output.note(list()?.trim_end());
            return Ok(EXIT_UNKNOWN);
        }
        (
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            | ErrorKind::InvalidSubcommand
            | ErrorKind::MissingSubcommand,
            Some(help),
        ) => {
            output.note(help.trim_end());
            return Ok(EXIT_FAILED);
        }
        (_, Some(help)) => {
            output.note(&format!("{}\n{}", mistake(error), help.trim_end()));
            return Ok(EXIT_FAILED);
        }
    }
    Ok(EXIT_SUCCESS)
}

/// Returns the innermost subcommand in `args`, or `None` if the first word is not a command.
fn command_of(args: &[String]) -> Option<clap::Command> {
    let mut program = CommandLine::command().name("consul").bin_name("consul");
    program.build();
    let mut words = args.iter().skip(1);
    let mut command = program.find_subcommand(words.next()?)?;
    for word in words {
        let Some(part) = command.find_subcommand(word) else { break };
        command = part;
    }
    Some(command.clone())
}

/// Returns the output of `consul --help`.
fn list() -> anyhow::Result<String> {
    let program = CommandLine::command();
    let mut text =
        "Usage: consul [--version] [--help] <command> [<args>]\n\nAvailable commands are:\n".to_owned();
    for name in COMMANDS {
        let about = program.find_subcommand(name).and_then(clap::Command::get_about);
        let about = about.map_or_default(ToString::to_string);
        writeln!(text, "    {name:<NAME_WIDTH$}{about}")?;
    }
    Ok(text)
}

/// Describes a usage error, as close to the wording of Go's `flag` package as clap's error allows.
fn mistake(error: &clap::Error) -> String {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        _ => "",
    };
    let argument = text(ContextKind::InvalidArg);
    // Clap includes the value placeholder: `--name <NAME>`, `--shell[=<BOOL>]`.
    let flag = argument.trim_start_matches('-').split([' ', '=', '[']).next().unwrap_or_default();
    let value = text(ContextKind::InvalidValue);
    let valid = match error.get(ContextKind::ValidValue) {
        Some(ContextValue::Strings(valid)) => valid.join(" or "),
        _ => String::new(),
    };
    match error.kind() {
        ErrorKind::UnknownArgument if argument.starts_with('-') => {
            format!("flag provided but not defined: -{flag}")
        }
        ErrorKind::UnknownArgument => format!("Too many arguments: {argument}"),
        ErrorKind::InvalidValue if value.is_empty() => format!("flag needs an argument: -{flag}"),
        ErrorKind::InvalidValue if valid == "true or false" => {
            format!("invalid boolean value {value:?} for -{flag}: {valid} is expected")
        }
        ErrorKind::InvalidValue => format!("invalid value {value:?} for flag -{flag}: {valid} is expected"),
        ErrorKind::ValueValidation => {
            let reason = error.source().map_or_default(ToString::to_string);
            format!("invalid value {value:?} for flag -{flag}: {reason}")
        }
        _ => {
            let whole = error.to_string();
            let first = whole.split("\n\n").next().unwrap_or_default();
            first.trim_start_matches("error: ").to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::{COMMANDS, CommandLine, command_of, list, mistake};

    #[track_caller]
    fn check(line: &str, expected: &str) {
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        assert_eq!(mistake(&CommandLine::try_parse_from(args).err().unwrap()), expected, "{line}");
    }

    #[test]
    fn usage_errors_use_go_wording() {
        check("consul members --bogus", "flag provided but not defined: -bogus");
        check("consul members --bogus=1", "flag provided but not defined: -bogus");
        check("consul kv get a b", "Too many arguments: b");
        check("consul members --http-addr", "flag needs an argument: -http-addr");
        check(
            "consul operator autopilot set-config --cleanup-dead-servers=x",
            "invalid boolean value \"x\" for -cleanup-dead-servers: true or false is expected",
        );
        check(
            "consul kv put --flags=x a",
            "invalid value \"x\" for flag -flags: invalid digit found in string",
        );
    }

    #[test]
    fn command_list_shows_consul_commands_with_descriptions() {
        let list = list().unwrap();
        assert!(list.contains("\n    force-leave    Mark a failed member"), "{list}");
        for name in COMMANDS {
            assert!(CommandLine::command().find_subcommand(name).is_some(), "{name}");
        }
        let words = ["consul", "kv", "get", "a"].map(str::to_owned);
        assert_eq!(command_of(&words).unwrap().get_name(), "get");
        assert!(command_of(&words[..1]).is_none());
    }
}
