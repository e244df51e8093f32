//! The reasons why `fleet secure` aborts before changing any machine.

/// The reason why `fleet secure` aborted. The strings are names, separated by commas.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "the template unit does not run as root on these machines, and would stop rendering: {0}. Run the command \
         with --audit-only, and then give the unit a token of its own (docs/templates.md)"
    )]
    TemplateUser(String),
    #[error("these machines have no leader: {0}. Find the cause with `corediscover fleet doctor`")]
    NoLeader(String),
    #[error("{0} and {1} belong to different clusters: list the machines of one cluster")]
    Clusters(String, String),
    #[error("{0} and {1} are the same machine: list it only once")]
    Same(String, String),
    #[error("these members are not in the list of machines: {0}. List every member of the cluster")]
    Unlisted(String),
    #[error(
        "these members are down, and would come back without tokens: {0}. Start them and add them to the list, or \
         remove each with `corediscover force-leave NAME`"
    )]
    Failed(String),
    #[error(
        "these members are down and run with --secure, which keeps the cluster secured: {0}. Start them and add them \
         to the list, or remove each with `corediscover force-leave NAME`"
    )]
    FailedSecure(String),
    #[error(
        "the agent of {name} would not start in secure mode, because its configuration has {setting}. Remove or change that setting"
    )]
    Conflict { name: String, setting: String },
    #[error("`secure` cannot be saved on {name}: {reason}")]
    Settings { name: String, reason: String },
    #[error(
        "the cluster is already secured. To audit it again, run `corediscover fleet secure --undo` first"
    )]
    AlreadyOn,
}
