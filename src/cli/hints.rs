//! Adds the flags that selected the cluster to the commands that messages suggest, so that they work as typed.
//!
//! Many of these messages come from a machine or from a crate that cannot know the command line.

use std::borrow::Cow;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _};
use corediscover_base::shell::quote;
use corediscover_fleet::commands::machines::MachineOptions;
use corediscover_fleet::commands::selection::Purpose;

use super::CommandLine;

const PROGRAM: &str = "corediscover ";
const CLUSTER: &str = "cluster";
const MACHINES: &str = "machines";
const VAGRANT: &str = "vagrant";
/// The ids of the flags that select a cluster, or that are needed to log in to it.
const FLAGS: [&str; 7] = [CLUSTER, MACHINES, "ssh_user", "identity", "known_hosts", "tunnel", "signing_key"];
/// The commands that use the only remembered cluster by themselves. The others would use the local agent.
const WORKSTATION_COMMANDS: [&str; 4] = ["fleet", "deploy", "app", "ui"];

/// The subcommands of `fleet` whose arguments are an alternative to `--machines`.
const HOST_COMMANDS: [&str; 5] = ["up", "doctor", "secure", "apply", "ui-token"];

static COMMANDS: LazyLock<clap::Command> = LazyLock::new(|| {
    let mut root = CommandLine::command();
    root.build();
    root
});

#[derive(Debug, Clone, PartialEq, Eq)]
struct Flag {
    /// The name without dashes.
    name: String,
    value: Option<String>,
}

impl Flag {
    fn new(name: &str, value: String) -> Self {
        Self { name: name.to_owned(), value: Some(value) }
    }
}

/// How the running command has selected its cluster.
#[derive(Debug, Default)]
struct Selection {
    flags: Vec<Flag>,
    /// The flag that a command for an agent needs if the running command has found its cluster without one.
    implied: Option<Flag>,
}

static SELECTION: Mutex<Selection> = Mutex::new(Selection { flags: Vec::new(), implied: None });

fn selection() -> MutexGuard<'static, Selection> {
    SELECTION.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records the flags of the running command.
pub(super) fn record(matches: &ArgMatches) {
    *selection() = Selection::of(matches);
}

/// Chooses the cluster, and records that choice.
pub(super) fn select(
    options: MachineOptions,
    purpose: Purpose,
    hosts: &[String],
) -> anyhow::Result<MachineOptions> {
    let options = corediscover_fleet::commands::selection::select(options, purpose, hosts)?;
    if let Some(cluster) = &options.remembered {
        selection().imply(&cluster.name, cluster.is_default);
    } else if let Some(list) = options.machines.clone().filter(|list| !list.is_empty()) {
        selection().implied = Some(Flag::new(MACHINES, list));
    }
    Ok(options)
}

/// Replaces the flags by a cluster that was remembered just now, together with its login.
pub(super) fn use_cluster(name: &str, is_default: bool) {
    let mut selection = selection();
    selection.flags.clear();
    selection.imply(name, is_default);
}

pub(super) fn complete(text: &str) -> Cow<'_, str> {
    selection().complete(text)
}

impl Selection {
    fn of(root: &ArgMatches) -> Self {
        let (mut name, mut matches) = ("", root);
        while let Some(inner) = matches.subcommand() {
            (name, matches) = inner;
        }
        let is_given = |id: &str| {
            matches.ids().any(|known| known == id)
                && matches.value_source(id) == Some(ValueSource::CommandLine)
        };
        let mut flags = Vec::new();
        // `fleet` has a second name for `--ssh-user`.
        let alias = (root.subcommand_name() == Some("fleet")).then_some(("user", "ssh_user"));
        for (id, name) in FLAGS.map(|id| (id, id)).into_iter().chain(alias).filter(|(id, _)| is_given(id)) {
            let values = matches.get_raw(id).into_iter().flatten();
            flags.extend(
                values.map(|value| Flag::new(&name.replace('_', "-"), value.to_string_lossy().into_owned())),
            );
        }
        flags.extend(is_given(VAGRANT).then(|| Flag { name: VAGRANT.to_owned(), value: None }));
        let mut selection = Self { flags, implied: None };
        if !selection.has_selection() && HOST_COMMANDS.contains(&name) && is_given("hosts") {
            let hosts = matches.get_raw("hosts").into_iter().flatten().map(|host| host.to_string_lossy());
            selection.flags.insert(0, Flag::new(MACHINES, hosts.collect::<Vec<_>>().join(",")));
        }
        // Other commands have flags with some of these names, which mean something else.
        let is_remote = root.subcommand_name().is_some_and(|name| WORKSTATION_COMMANDS.contains(&name));
        if is_remote || selection.has_selection() { selection } else { Self::default() }
    }

    /// Records the remembered cluster that the command uses. `is_default` is true if a command finds it without a flag.
    fn imply(&mut self, name: &str, is_default: bool) {
        if !is_default && !self.has_selection() {
            self.flags.insert(0, Flag::new(CLUSTER, name.to_owned()));
        }
        self.implied = Some(Flag::new(CLUSTER, name.to_owned()));
    }

    /// Returns `text` with the flags added to each command in it that accepts them.
    fn complete<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if (self.flags.is_empty() && self.implied.is_none()) || !text.contains(PROGRAM) {
            return text.into();
        }
        let (mut completed, mut copied) = (String::new(), 0);
        for (start, _) in text.match_indices(PROGRAM).filter(|(start, _)| begins_command(&text[..*start])) {
            let start = start + PROGRAM.len();
            let line = text[start..].split(['`', '\n']).next().unwrap_or_default();
            let line = line.split(PROGRAM).next().unwrap_or_default();
            let (length, flags) = self.flags_for(line);
            completed.extend([&text[copied..start + length], &flags]);
            copied = start + length;
        }
        (completed + &text[copied..]).into()
    }

    /// Returns the length of the subcommands that `line` begins with, and the text to insert after them.
    fn flags_for(&self, line: &str) -> (usize, String) {
        let words: Vec<&str> = line.split(' ').collect();
        let (mut command, mut depth) = (&*COMMANDS, 0);
        while let Some(inner) = words.get(depth).and_then(|word| command.find_subcommand(word)) {
            (command, depth) = (inner, depth + 1);
        }
        let (path, arguments) = words.split_at(depth);
        let suggested = Suggested { command, arguments };
        // A command with its own selection, and one such as `cluster add`, is already complete. Some commands have an unrelated
        // flag `--cluster`, but none of those has `--machines`.
        let is_complete = [CLUSTER, MACHINES, VAGRANT].into_iter().any(|name| suggested.has(name));
        if path.first().is_none_or(|first| *first == CLUSTER)
            || is_complete
            || suggested.flag(MACHINES).is_none()
        {
            return (0, String::new());
        }
        let needs_name = !self.has_selection() && !WORKSTATION_COMMANDS.contains(&path[0]);
        let implied = self.implied.as_ref().filter(|_| needs_name);
        let mut text = String::new();
        for Flag { name, value } in implied.into_iter().chain(&self.flags) {
            let is_replaced = suggested.has(name) || (name == MACHINES && suggested.lists_hosts());
            if suggested.flag(name).is_some() && !is_replaced {
                text.extend([" --", name]);
                text.extend(value.iter().map(|value| format!(" {}", quote(value))));
            }
        }
        (path.join(" ").len(), text)
    }

    fn has_selection(&self) -> bool {
        self.flags.iter().any(|flag| flag.name == CLUSTER || flag.name == MACHINES)
    }
}

/// A command in a message.
struct Suggested<'a> {
    command: &'a clap::Command,
    arguments: &'a [&'a str],
}

impl Suggested<'_> {
    fn flag(&self, name: &str) -> Option<&clap::Arg> {
        self.command.get_arguments().find(|argument| argument.get_long() == Some(name))
    }

    fn has(&self, name: &str) -> bool {
        self.arguments
            .iter()
            .any(|word| word.strip_prefix("--").and_then(|flag| flag.split('=').next()) == Some(name))
    }

    /// Whether it has arguments that take the place of `--machines`.
    fn lists_hosts(&self) -> bool {
        let takes_value = |word: &str| {
            word.strip_prefix("--")
                .and_then(|name| self.flag(name))
                .is_some_and(|flag| flag.get_action().takes_values())
        };
        let is_flag_value = |at: usize| at > 0 && takes_value(self.arguments[at - 1]);
        let first =
            (0..self.arguments.len()).find(|at| !self.arguments[*at].starts_with('-') && !is_flag_value(*at));
        let Some(first) = first else { return false };
        // Flags may precede the subcommand.
        match self.command.find_subcommand(self.arguments[first]) {
            Some(command) => Suggested { command, arguments: &self.arguments[first + 1..] }.lists_hosts(),
            None => HOST_COMMANDS.contains(&self.command.get_name()),
        }
    }
}

/// Whether the program's name after `before` begins a command for this computer, and not one that runs on a machine.
fn begins_command(before: &str) -> bool {
    let line = before.rsplit('\n').next().unwrap_or_default();
    if line.rsplit('`').next().is_some_and(|command| command.contains("fleet ssh ")) {
        return false;
    }
    line.trim().is_empty() || ["`", ": ", "&& "].iter().any(|end| line.ends_with(end))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::{CommandLine, Selection};

    fn selection(line: &str) -> Selection {
        Selection::of(&CommandLine::command().get_matches_from(format!("corediscover {line}").split(' ')))
    }

    #[test]
    fn suggested_commands_get_the_flags_that_they_accept() {
        let selection = selection("fleet --user core doctor a b");
        for (hint, expected) in [
            (
                "see `corediscover app logs web`",
                "see `corediscover app logs --machines a,b --ssh-user core web`",
            ),
            (
                "run: corediscover fleet doctor",
                "run: corediscover fleet doctor --machines a,b --ssh-user core",
            ),
            (
                "`corediscover fleet --accept-new up c`",
                "`corediscover fleet --ssh-user core --accept-new up c`",
            ),
            ("`corediscover fleet up HOST...`", "`corediscover fleet up --ssh-user core HOST...`"),
        ] {
            assert_eq!(selection.complete(hint), expected);
        }
    }

    #[test]
    fn prose_and_complete_commands_stay_as_they_are() {
        let selection = selection("deploy --cluster live");
        for text in [
            "keeps corediscover 0.6, and `corediscover keygen` prints a key",
            "`corediscover fleet --machines a doctor`",
            "`sudo corediscover status`",
            "corediscover fleet ssh --cluster a b sh -c 'true && corediscover status'",
            "`corediscover cluster add HOST`",
            "`corediscover operator recover`",
        ] {
            assert_eq!(selection.complete(text), text);
        }
    }

    #[test]
    fn only_commands_for_an_agent_need_the_name_of_the_only_cluster() {
        let mut selection = selection("fleet status");
        selection.imply("my cluster", true);
        assert_eq!(
            selection.complete("`corediscover force-leave b`, `corediscover app ps`"),
            "`corediscover force-leave --cluster 'my cluster' b`, `corediscover app ps`"
        );
    }
}
