//! Adds the flags that selected the cluster to the commands that messages suggest, so that they work as typed.
//!
//! Many of these messages come from a machine or from a crate that cannot know the command line.

use std::borrow::Cow;
use std::sync::LazyLock;

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _};
use corediscover_base::shell::quote;

use super::CommandLine;

const PROGRAM: &str = "corediscover ";
const CLUSTER: &str = "cluster";
const MACHINES: &str = "machines";
const VAGRANT: &str = "vagrant";
/// The ids of the flags that select a cluster, or that are needed to log in to it.
const FLAGS: [&str; 7] = [CLUSTER, MACHINES, "ssh_user", "identity", "known_hosts", "tunnel", "signing_key"];
/// The commands that use the only remembered cluster by themselves. The others would use the local agent.
const WORKSTATION_COMMANDS: [&str; 4] = ["fleet", "deploy", "app", "ui"];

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

/// How the running command has selected its cluster.
#[derive(Debug, Default)]
pub(super) struct Selection {
    flags: Vec<Flag>,
    /// The remembered cluster in use, if no flag names it.
    implied: Option<String>,
}

impl Selection {
    pub(super) fn of(root: &ArgMatches) -> Self {
        let mut matches = root;
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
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
            let flag =
                |value: Cow<'_, str>| Flag { name: name.replace('_', "-"), value: Some(value.into_owned()) };
            flags.extend(values.map(|value| flag(value.to_string_lossy())));
        }
        flags.extend(is_given(VAGRANT).then(|| Flag { name: VAGRANT.to_owned(), value: None }));
        // Other commands have flags with some of these names, which mean something else.
        let is_remote = flags.iter().any(|flag| flag.name == CLUSTER || flag.name == MACHINES)
            || root.subcommand_name().is_some_and(|name| WORKSTATION_COMMANDS.contains(&name));
        Self { flags: if is_remote { flags } else { Vec::new() }, implied: None }
    }

    /// Records the remembered cluster that the command uses.
    pub(super) fn imply(&mut self, name: &str) {
        self.implied = Some(name.to_owned());
    }

    /// Replaces the flags by a cluster that was remembered just now, together with its login.
    pub(super) fn replace(&mut self, name: &str, is_default: bool) {
        let flag = (!is_default).then(|| Flag { name: CLUSTER.to_owned(), value: Some(name.to_owned()) });
        *self = Self { flags: Vec::from_iter(flag), implied: Some(name.to_owned()) };
    }

    /// Returns `text` with the flags added to each command in it that accepts them.
    pub(super) fn complete<'a>(&self, text: &'a str) -> Cow<'a, str> {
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
        let (path, rest) = words.split_at(depth);
        let accepted =
            |name: &str| command.get_arguments().find(|argument| argument.get_long() == Some(name));
        let has = |name: &str| {
            rest.iter().any(|word| {
                word.trim_start_matches('-').split('=').next() == Some(name) && word.starts_with('-')
            })
        };
        // A command with its own selection, and one such as `cluster add`, is already complete.
        if path.first().is_none_or(|first| *first == CLUSTER)
            || [CLUSTER, MACHINES, VAGRANT].into_iter().any(has)
        {
            return (0, String::new());
        }
        let names_hosts = path[0] == "fleet"
            && command.get_positionals().any(|argument| argument.get_id() == "hosts")
            && !["down", "drain", "undrain"].contains(&command.get_name())
            && rest.iter().any(|word| word.starts_with("HOST"));
        let is_selected = self.flags.iter().any(|flag| flag.name == CLUSTER || flag.name == MACHINES);
        let implied =
            self.implied.clone().filter(|_| !is_selected && !WORKSTATION_COMMANDS.contains(&path[0]));
        let implied = implied.map(|name| Flag { name: CLUSTER.to_owned(), value: Some(name) });
        let mut text = String::new();
        for Flag { name, value } in implied.iter().chain(&self.flags) {
            // Some commands have an unrelated flag `--cluster`, but none of those has `--machines`.
            if accepted(name).is_some()
                && accepted(MACHINES).is_some()
                && !has(name)
                && !(names_hosts && name == MACHINES)
            {
                text.extend([" --", name]);
                text.extend(value.iter().map(|value| format!(" {}", quote(value))));
            }
        }
        (path.join(" ").len(), text)
    }
}

/// Whether the program's name after `before` begins a command for this computer, and not one that runs with sudo on a machine.
fn begins_command(before: &str) -> bool {
    let line = before.rsplit('\n').next().unwrap_or_default();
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
        let selection = selection("fleet --user core --machines a,b status");
        for (hint, expected) in [
            (
                "see `corediscover app logs web`",
                "see `corediscover app logs --machines a,b --ssh-user core web`",
            ),
            (
                "run: corediscover fleet doctor",
                "run: corediscover fleet doctor --machines a,b --ssh-user core",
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
            "`corediscover cluster add HOST`",
            "`corediscover operator recover`",
        ] {
            assert_eq!(selection.complete(text), text);
        }
    }

    #[test]
    fn only_commands_for_an_agent_need_the_name_of_the_only_cluster() {
        let mut selection = selection("fleet status");
        selection.imply("my cluster");
        assert_eq!(
            selection.complete("`corediscover force-leave b`, `corediscover app ps`"),
            "`corediscover force-leave --cluster 'my cluster' b`, `corediscover app ps`"
        );
    }
}
