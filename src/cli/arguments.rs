//! Normalises the command line for clap: handles alternative binary names and Consul's single-dash flags.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::builder::{OsStringValueParser, PossibleValue, TypedValueParser as _, ValueParser};
use clap::{Arg, ArgAction, CommandFactory as _};

use super::CommandLine;
use super::registrator::go_bool;

/// Commands that also accept single-dash flags: the commands taken from Consul and Registrator, and our own
/// commands that query an agent.
const ONE_DASH_COMMANDS: &[&str] = &[
    "acl",
    "agent",
    "bootstrap",
    "registrator",
    "template",
    "members",
    "join",
    "leave",
    "reload",
    "force-leave",
    "info",
    "rtt",
    "kv",
    "event",
    "explain",
    "snapshot",
    "catalog",
    "version",
    "status",
    "doctor",
    "proxy",
    "network",
    "acme",
    "alerts",
    "reboot",
    "operator",
    "uninstall",
    "config",
    "configtest",
    "debug",
    "keygen",
    "keyring",
    "login",
    "logout",
    "maint",
    "migrate",
    "monitor",
    "scheduler",
    "services",
    "tls",
    "ui",
    "ui-token",
    "validate",
];

/// Binary names that select a command, as pairs of binary name and command.
const NAMED_COMMANDS: [(&str, &str); 3] =
    [("fleetctl", "fleet"), ("registrator", "registrator"), ("consul-template", "template")];

/// Commands whose trailing arguments are a child command, which must be passed on unchanged. Each entry lists
/// the command's flags that take no value, which are needed to find where the child command starts.
const RUNNING_COMMANDS: &[(&str, &[&str])] = &[
    ("exec", &["accept-new", "shell", "stale", "verbose"]),
    (
        "lock",
        &[
            "accept-new",
            "child-exit-code",
            "end-with-parent",
            "guard",
            "pass-stdin",
            "shell",
            "stale",
            "verbose",
        ],
    ),
    ("watch", &["accept-new", "shell", "stale"]),
];

/// Whether the binary was invoked as `consul`.
pub(super) fn is_consul(args: &[OsString]) -> bool {
    args.first().and_then(|program| Path::new(program).file_name()) == Some(OsStr::new("consul"))
}

/// Rewrites the arguments into the form that clap expects.
///
/// * When the binary is invoked as `fleetctl`, `registrator` or `consul-template`, it runs that command.
/// * `--cluster` and `--machines` may precede the command that has them.
/// * When the first argument is any other flag, the command is `agent`: `docker run IMAGE -server -bootstrap`.
/// * In Consul-compatible commands, `-flag` means `--flag`, and a switch may have a value: `-stale=true`.
///
/// # Errors
/// When an argument is not valid UTF-8.
pub(super) fn normalise(args: Vec<OsString>) -> anyhow::Result<Vec<String>> {
    let mut args = args
        .into_iter()
        .map(|arg| {
            arg.into_string()
                .map_err(|arg| anyhow::anyhow!("the argument `{}` is not valid UTF-8", arg.display()))
        })
        .collect::<anyhow::Result<Vec<String>>>()?;
    let program = args.first().context("the argument list is empty")?;
    let program = Path::new(program).file_name().map(|name| name.to_string_lossy().into_owned());
    let named = NAMED_COMMANDS.iter().find(|(name, _)| program.as_deref() == Some(*name));
    if let Some((_, command)) = named {
        args.insert(1, (*command).to_owned());
    } else {
        defer_selection(&mut args);
    }
    if args.get(1).is_some_and(|first| is_agent_flag(first)) {
        args.insert(1, "agent".to_owned());
    } else if let Some(first) = args.get_mut(1)
        && matches!(first.as_str(), "-v" | "-version" | "--version")
    {
        "version".clone_into(first);
    }
    if args.get(1).is_some_and(|command| ONE_DASH_COMMANDS.contains(&command.as_str())) {
        if program.as_deref() == Some("consul") && matches!(args[1].as_str(), "version" | "members") {
            args.push("--as-consul".to_owned());
        }
        if args.iter().skip(1).take(2).eq(["kv", "put"]) {
            separate_value(&mut args);
        }
        // Arguments after `--` are not flags, except in `bootstrap`, where they are the agent's flags.
        let has_agent_flags = args[1] == "bootstrap";
        for arg in args.iter_mut().skip(2).take_while(|arg| has_agent_flags || arg.as_str() != "--") {
            if is_one_dash_flag(arg) {
                arg.insert(0, '-');
            }
        }
    }
    if args.get(1).is_some_and(|command| command == "fleet") {
        super::fleet::spelling::normalise(&mut args, program.as_deref() == Some("fleetctl"));
    }
    let running = args.get(1).and_then(|own| RUNNING_COMMANDS.iter().find(|(command, _)| own == command));
    if let Some((_, switches)) = running {
        separate_command(&mut args, switches);
    }
    if running.is_some() || args.get(1).is_some_and(|own| ONE_DASH_COMMANDS.contains(&own.as_str())) {
        settle_switches(&mut args);
    }
    Ok(args)
}

/// Moves `--cluster` or `--machines` behind the subcommands that follow it, as in `kv --cluster prod get KEY`.
fn defer_selection(args: &mut [String]) {
    let Some(start) = args.iter().position(|arg| arg.starts_with('-')) else { return };
    let length = match args[start].split_once('=') {
        Some(("--cluster" | "--machines", _)) => 1,
        None if matches!(args[start].as_str(), "--cluster" | "--machines") => 2,
        _ => return,
    };
    let root = CommandLine::command();
    let before =
        args.iter().take(start).skip(1).try_fold(&root, |command, word| command.find_subcommand(word));
    // `fleet` and `app` accept the flags in every position.
    let Some(mut command) =
        before.filter(|command| !command.get_arguments().any(|flag| flag.get_long() == Some("machines")))
    else {
        return;
    };
    let mut end = start + length;
    while let Some(inner) = args.get(end).and_then(|word| command.find_subcommand(word)) {
        (command, end) = (inner, end + 1);
    }
    if let Some(words) = args.get_mut(start..end) {
        words.rotate_left(length);
    }
}

/// Rewrites `--stale=true` to `--stale` and drops `--stale=false`, because clap's switches take no value. For
/// flags that do take a boolean, converts Go's other spellings (`--server=1`) to `true` or `false`.
pub(super) fn settle_switches(args: &mut Vec<String>) {
    let switched = |arg: &str| {
        let (name, value) = arg.strip_prefix("--")?.split_once('=')?;
        Some((name.to_owned(), go_bool(value).ok()?))
    };
    if !args.iter().any(|arg| switched(arg).is_some()) {
        return;
    }
    let mut command = CommandLine::command();
    let mut is_flag_possible = true;
    args.retain_mut(|arg| {
        is_flag_possible &= *arg != "--";
        if let Some(part) = command.find_subcommand(arg.as_str()).cloned() {
            command = part;
            return true;
        }
        let Some((name, is_on)) = switched(arg).filter(|_| is_flag_possible) else { return true };
        let own = command.get_arguments().find(|own| own.get_long() == Some(name.as_str()));
        let is_switch = own.is_some_and(|own| matches!(own.get_action(), ArgAction::SetTrue));
        let values = own.map_or_default(Arg::get_possible_values);
        if is_switch {
            *arg = format!("--{name}");
        } else if values.iter().map(PossibleValue::get_name).eq(["true", "false"]) {
            *arg = format!("--{name}={is_on}");
        }
        is_on || !is_switch
    });
}

/// Parses a `key=value` argument.
pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').ok_or_else(|| format!("Missing \"=\" value in argument: {text}"))?;
    Ok((pair.0.to_owned(), pair.1.to_owned()))
}

/// Parses a path that may be empty. Unit files disable a variable by setting it to the empty string, which
/// clap's default parser rejects.
pub(super) fn path_or_nothing() -> ValueParser {
    OsStringValueParser::new().map(PathBuf::from).into()
}

/// Inserts `--` before the first positional argument, where Consul stops parsing flags.
fn separate_command(args: &mut Vec<String>, switches: &[&str]) {
    let mut position = 2;
    while let Some(arg) = args.get_mut(position) {
        let name = arg.trim_start_matches('-');
        if arg.as_str() == "--" {
            return;
        }
        if name.len() == arg.len() || name.is_empty() {
            args.insert(position, "--".to_owned());
            return;
        }
        let takes_next = !name.contains('=') && !switches.contains(&name) && !matches!(name, "h" | "help");
        if !arg.starts_with("--") && name != "h" {
            arg.insert(0, '-');
        }
        position += if takes_next { 2 } else { 1 };
    }
}

/// Inserts `--` before the value of `kv put` if it starts with a dash but is not a flag, as in
/// `kv put app/options -Xmx2g`. Consul stops parsing flags at the key; here, flags may follow it.
fn separate_value(args: &mut Vec<String>) {
    let program = CommandLine::command();
    let put = program.find_subcommand("kv").and_then(|kv| kv.find_subcommand("put"));
    let flag = |word: &str| {
        let name = word.trim_start_matches('-').split('=').next();
        put?.get_arguments().find(|own| own.get_long() == name)
    };
    let (mut position, mut has_key) = (3, false);
    while let Some(word) = args.get(position) {
        if !word.starts_with('-') || word == "-" {
            if has_key {
                return;
            }
            has_key = true;
            position += 1;
            continue;
        }
        match flag(word) {
            Some(own) => {
                let takes_next = own.get_action().takes_values() && !word.contains('=');
                position += if takes_next { 2 } else { 1 };
            }
            // Clap already treats negative numbers as values.
            None if !has_key || matches!(word.as_str(), "--" | "-h" | "-help" | "--help") => return,
            None if word.as_bytes()[1].is_ascii_digit() && word.parse::<f64>().is_ok() => return,
            None => {
                args.insert(position, "--".to_owned());
                return;
            }
        }
    }
}

fn is_agent_flag(text: &str) -> bool {
    text.len() > 2 && text.starts_with('-') && !matches!(text, "--help" | "-help" | "--version" | "-version")
}

pub(super) fn is_one_dash_flag(text: &str) -> bool {
    text.len() > 2 && text.starts_with('-') && text.as_bytes()[1].is_ascii_alphabetic()
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;
    use clap::{Command, CommandFactory as _, Parser as _};

    use super::{CommandLine, normalise};

    #[track_caller]
    fn check(typed: &str, read: &str) {
        let args = typed.split(' ').map(Into::into).collect();
        assert_eq!(normalise(args).unwrap().join(" "), read);
    }

    #[test]
    fn cluster_may_be_selected_before_the_command() {
        check("corediscover --cluster prod kv get a", "corediscover kv get --cluster prod a");
        check("corediscover acl --machines=a,b token list", "corediscover acl token list --machines=a,b");
        check("corediscover --cluster prod app ps", "corediscover app ps --cluster prod");
        check("corediscover kv get --cluster prod put", "corediscover kv get --cluster prod put");
        check("corediscover kv --cluster", "corediscover kv --cluster");
    }

    /// Checks that every flag with an environment variable accepts an empty value, which unit files use for
    /// "unset".
    fn check_variables(command: &Command, words: &[&str]) {
        for flag in command.get_arguments().filter(|flag| flag.get_env().is_some()) {
            let empty = format!("--{}=", flag.get_long().unwrap());
            let line = words.iter().copied().chain([empty.as_str()]);
            let refusal = CommandLine::try_parse_from(line).err().map(|error| error.kind());
            let is_refused = matches!(refusal, Some(ErrorKind::InvalidValue | ErrorKind::ValueValidation));
            assert!(!is_refused, "{words:?} {empty}");
        }
        for part in command.get_subcommands() {
            check_variables(part, &[words, &[part.get_name()]].concat());
        }
    }

    #[test]
    fn environment_variables_may_be_empty() {
        check_variables(&CommandLine::command(), &["corediscover"]);
    }

    #[test]
    fn consul_flags_work_with_one_dash_or_two() {
        check(
            "corediscover agent -server --bind 1.2.3.4 -x",
            "corediscover agent --server --bind 1.2.3.4 -x",
        );
        check("consul kv put a -1", "consul kv put a -1");
        check("consul kv get -", "consul kv get -");
        check("consul kv put a 1 -token=b", "consul kv put a 1 --token=b");
        check("consul kv put -cas -- -key v", "consul kv put --cas -- -key v");
        check("corediscover bootstrap -etcd a -- -domain b", "corediscover bootstrap --etcd a -- --domain b");
        check("corediscover proxy -http-addr a:1", "corediscover proxy --http-addr a:1");
        check(
            "corediscover reboot watch -http-addr a:1 -- reboot -f now",
            "corediscover reboot watch --http-addr a:1 -- reboot -f now",
        );
    }

    #[test]
    fn child_command_keeps_its_flags() {
        check(
            "consul watch -type key -key=a -shell cat -n",
            "consul watch --type key --key=a --shell -- cat -n",
        );
        check("consul lock -n 2 -verbose a/b ls -la", "consul lock --n 2 --verbose -- a/b ls -la");
        check("consul lock -pass-stdin -- a ls -la", "consul lock --pass-stdin -- a ls -la");
        check("consul watch -type=nodes", "consul watch --type=nodes");
        check("consul watch -h", "consul watch -h");
        check("consul exec -node web -verbose ls -la", "consul exec --node web --verbose -- ls -la");
        check("consul exec -", "consul exec -- -");
    }

    #[test]
    fn a_value_may_begin_with_a_dash() {
        check("consul kv put -flags 1 a -Xmx2g", "consul kv put --flags 1 a -- -Xmx2g");
        check("consul kv put a --verbose", "consul kv put a -- --verbose");
        check("consul kv put a -cas -5m", "consul kv put a --cas -- -5m");
        check("consul kv put a -inf", "consul kv put a -- -inf");
        check("consul kv put -bogus a -x", "consul kv put --bogus a -x");
    }

    #[test]
    fn switches_may_have_a_value_as_in_go() {
        check(
            "consul kv get -stale=true -keys=false -separator=1 a",
            "consul kv get --stale --separator=1 a",
        );
        check("consul operator raft list-peers -stale=1", "consul operator raft list-peers --stale");
        check("consul agent -server=1 -ui=F -node=1", "consul agent --server=true --ui=false --node=1");
        check("consul kv put a -- --stale=true", "consul kv put a -- --stale=true");
        check("consul lock -stale=true a ls --all=true", "consul lock --stale -- a ls --all=true");
    }

    #[test]
    fn leading_flag_implies_the_agent_command() {
        check("corediscover -server -bootstrap", "corediscover agent --server --bootstrap");
        check("corediscover --help", "corediscover --help");
        check("consul -version", "consul version --as-consul");
        check("consul members -detailed", "consul members --detailed --as-consul");
    }

    #[test]
    fn binary_name_selects_registrator_or_template() {
        check("/bin/registrator -ip 10.0.0.1 consul:", "/bin/registrator registrator --ip 10.0.0.1 consul:");
        check("consul-template -once -template a:b", "consul-template template --once --template a:b");
        check("consul-template -v", "consul-template template -v");
    }

    #[test]
    fn cmd_run_arguments_are_unchanged() {
        check("corediscover cmd:run 10.0.0.1 -it --rm", "corediscover cmd:run 10.0.0.1 -it --rm");
    }
}
