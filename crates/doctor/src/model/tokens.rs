//! Checks that each of our units has a token that exists, is private, and has the permissions that it needs.

use std::collections::BTreeSet;
use std::fmt;

use corediscover_base::shell::quote;
use corediscover_catalog::acl::{MachineToken, SecurityMode};
use corediscover_provision::model::tokens::TOKENS;

use super::certificates::expires_soon;
use super::exposure::SECURE;
use super::{Finding, Level};

pub const NAME: &str = "tokens";

/// An access level for a resource. The empty name stands for all names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permission {
    pub resource: String,
    pub access: String,
    pub name: String,
}

impl Permission {
    fn new(resource: &str, access: &str, name: &str) -> Self {
        Self { resource: resource.to_owned(), access: access.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}:{}` on ", self.resource, self.access)?;
        if self.name.is_empty() { f.write_str("all names") } else { write!(f, "{:?}", self.name) }
    }
}

/// The permissions that a unit on `node` normally needs.
pub fn needed(kind: MachineToken, node: &str) -> Vec<Permission> {
    let of = Permission::new;
    match kind {
        // The scheduler's executor is the only unit that uses this token.
        MachineToken::Root => vec![of("agent", "write", node), of("service", "read", "")],
        MachineToken::Registrator => vec![of("service", "write", ""), of("agent", "read", node)],
        MachineToken::Proxy | MachineToken::Template => {
            vec![of("service", "read", ""), of("node", "read", "")]
        }
        MachineToken::Reboot => vec![of("node", "write", node)],
    }
}

/// Extracts the permissions that the 403 responses in a unit's journal name.
pub fn refusals(journal: &str) -> BTreeSet<Permission> {
    let parse = |line: &str| {
        let (permission, rest) = line.split_once("lacks permission '")?.1.split_once("' on \"")?;
        let (resource, access) = permission.split_once(':')?;
        // Containers can put any string into the journal, and the agent rejects a query for an unknown resource.
        let is_known = matches!(resource, "agent" | "key" | "node" | "service" | "session")
            && matches!(access, "read" | "write");
        is_known.then_some(Permission::new(resource, access, rest.split_once('"')?.0))
    };
    journal.lines().filter_map(parse).collect()
}

/// Who has provided a unit's token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The unit has no token.
    Anonymous,
    /// The agent of a secured cluster.
    Machine,
    /// An operator, in this file or unit.
    Operator(String),
}

/// A problem with a unit's token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Problem {
    /// The token file is missing, empty or invalid, as this message explains.
    Unusable(String),
    /// Every user can read the secret in this file or, for `None`, in the unit's settings.
    Exposed(Option<String>),
    /// The running unit has an older copy of the token file.
    Outdated,
    /// The agent does not know the token.
    Deleted,
    /// The token lacks permissions that the unit normally needs.
    Lacks(Vec<Permission>),
    /// The unit has received 403 for these permissions, and still lacks them.
    Refused(Vec<Permission>),
    /// The token expires after this time.
    Expires(String),
}

impl Problem {
    /// Reports a token that is due for renewal. The arguments are Unix times.
    pub fn of_lifetime(created: i64, expires: i64, now: i64) -> Option<Self> {
        expires_soon(created, expires, now).map(Self::Expires)
    }
}

/// The result of examining one unit's token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitToken {
    pub unit: &'static str,
    pub kind: MachineToken,
    pub origin: Origin,
    pub problems: Vec<Problem>,
}

impl UnitToken {
    /// Returns one finding for each problem. `has_tokens_unit` means that the unit that passes tokens is installed.
    pub fn findings(&self, program: &str, has_tokens_unit: bool) -> Vec<Finding> {
        let Self { unit, kind, origin, .. } = self;
        let purpose = if *kind == MachineToken::Root { "scheduler" } else { kind.name() };
        let create = format!("{program} acl token create --description {purpose} --policy-name POLICY");
        let (token, replace) = match origin {
            Origin::Anonymous => (
                "the unit has no token, and the anonymous token".to_owned(),
                format!(
                    "{create} # save the secret in a file, and set CONSUL_HTTP_TOKEN_FILE in a drop-in for {unit}"
                ),
            ),
            Origin::Machine => (
                "its machine token".to_owned(),
                if has_tokens_unit {
                    format!("systemctl enable {TOKENS} && systemctl restart {TOKENS}")
                } else {
                    SECURE.to_owned()
                },
            ),
            Origin::Operator(place) => (
                format!("the token in {place}"),
                format!("{create} # write the secret to {place}, and restart {unit}"),
            ),
        };
        let grant = match origin {
            Origin::Machine => {
                format!(
                    "{program} acl policy update --name corediscover-{kind} --rules @FILE # with its current rules and the missing ones"
                )
            }
            _ => replace.clone(),
        };
        let lacks = |permissions: &[Permission]| {
            format!(
                "{token} lacks {}",
                permissions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            )
        };
        let finding = |problem: &Problem| match problem {
            Problem::Unusable(why) => Finding::error(format!("{unit} has no usable token"), why, &replace),
            Problem::Exposed(Some(path)) => exposed(path),
            Problem::Exposed(None) => Finding::error(
                format!("every user of this machine may read the token of {unit}"),
                "`systemctl show` and the process list reveal a unit's variables and command line",
                format!(
                    "systemctl edit {unit} # pass a new token with LoadCredential= and CONSUL_HTTP_TOKEN_FILE"
                ),
            ),
            Problem::Outdated => Finding::warning(
                format!("{unit} still uses its previous token"),
                "systemd copies a credential only when the unit starts",
                format!("systemctl restart {unit}"),
            ),
            Problem::Deleted => Finding::error(
                format!("the agent refuses the token of {unit} with 403"),
                format!("{token} was deleted, has expired, or is not a SecretID of this cluster"),
                &replace,
            ),
            Problem::Refused(permissions) => Finding::error(
                format!("the agent refuses requests of {unit} with 403"),
                lacks(permissions),
                &grant,
            ),
            Problem::Lacks(permissions) => Finding {
                // An operator may have limited the token to certain names on purpose.
                level: if *origin == Origin::Anonymous { Level::Error } else { Level::Warning },
                ..Finding::error(format!("{unit} lacks permissions"), lacks(permissions), &grant)
            },
            Problem::Expires(left) => Finding::warning(
                format!("the token of {unit} expires in {left}"),
                format!("{token} was created with an expiration time"),
                &replace,
            ),
        };
        self.problems.iter().map(finding).collect()
    }
}

/// The finding for a world-readable file that contains a token.
pub fn exposed(path: &str) -> Finding {
    Finding::error(
        format!("every user of this machine may read the token in {path}"),
        "any user can send requests with the permissions of this token",
        format!("chmod o-r {} # then replace the token", quote(path)),
    )
}

/// The finding for a member of a secured cluster that lacks the unit that passes tokens.
pub fn missing_unit(mode: SecurityMode) -> Finding {
    Finding::warning(
        format!("{TOKENS} is not installed, although the security mode is `{mode}`"),
        "without it, the units for the registrator, the proxy, templates and reboots get no machine tokens",
        SECURE,
    )
}

/// The finding for an agent that has not created its machine tokens.
pub fn not_ready() -> Finding {
    Finding::error(
        "the agent has not created this machine's tokens",
        "it needs a leader, a secured cluster and a writable data directory to do so",
        "journalctl -u corediscover-agent.service -n 50",
    )
}

#[cfg(test)]
mod tests {
    use super::Problem;

    #[test]
    fn token_is_due_for_renewal_in_the_last_tenth_of_its_lifetime() {
        assert_eq!(Problem::of_lifetime(0, 3600, 3000), None);
        assert_eq!(Problem::of_lifetime(0, 3600, 3300), Some(Problem::Expires("5 minutes".to_owned())));
    }
}
