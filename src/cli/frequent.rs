//! Parses the commands that run on every machine without describing all others to clap.
//!
//! That description takes 4 MiB, which the allocator keeps. A machine runs one of these commands for each replica, and
//! for each request of a deployment.

use clap::{CommandFactory as _, FromArgMatches as _, Parser};

use super::{
    Command, NAME, agent, app, hints, network, operator, pass_tokens, proxy, registrator, scheduler,
};

#[derive(Parser)]
#[command(name = NAME, defer = true)]
enum Frequent {
    Agent(Box<agent::Args>),
    App(Box<app::Args>),
    Network(Box<network::Args>),
    Operator(Box<operator::Args>),
    PassTokens(Box<pass_tokens::Args>),
    Proxy(Box<proxy::Args>),
    Registrator(Box<registrator::Args>),
    Scheduler(Box<scheduler::Args>),
}

/// Returns `None` for any other command, for help and for mistakes, all of which need the whole description.
pub(super) fn parse(args: &[String]) -> Option<Command> {
    let root = Frequent::command();
    root.find_subcommand(args.get(1)?)?;
    let mut matches = root.try_get_matches_from(args).ok()?;
    hints::record(&matches);
    Some(match Frequent::from_arg_matches_mut(&mut matches).ok()? {
        Frequent::Agent(args) => Command::Agent(args),
        Frequent::App(args) => Command::App(args),
        Frequent::Network(args) => Command::Network(args),
        Frequent::Operator(args) => Command::Operator(*args),
        Frequent::PassTokens(args) => Command::PassTokens(*args),
        Frequent::Proxy(args) => Command::Proxy(args),
        Frequent::Registrator(args) => Command::Registrator(*args),
        Frequent::Scheduler(args) => Command::Scheduler(*args),
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::Frequent;
    use crate::cli::CommandLine;

    #[test]
    fn commands_have_the_same_usage_as_in_the_whole_description() {
        let [mut frequent, mut whole] = [Frequent::command(), CommandLine::command()];
        frequent.build();
        whole.build();
        for command in frequent.get_subcommands_mut().filter(|command| command.get_name() != "help") {
            let other = whole.find_subcommand_mut(command.get_name()).unwrap();
            assert_eq!(command.render_usage().to_string(), other.render_usage().to_string());
            assert!(command.get_arguments().eq(other.get_arguments()), "{}", command.get_name());
        }
    }
}
