//! Limits on the number of rows in a table. The leader checks them, because only it sees all concurrent writes.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::size;

use crate::login::RULES_MAX;
use crate::schedule::attachments::{Attachments, TOTAL_BYTES_MAX};
use crate::schedule::change::Change;
use crate::schedule::inventory::IMAGES_MAX;
use crate::schedule::{Schedule, ScheduleCommand, UNITS_MAX};
use crate::state::tables::acl::{AclAuthMethodCommand, AclAuthMethods, AclTokens, Token};
use crate::state::tables::datacenters::{DATACENTERS_MAX, Datacenters, DatacentersCommand};
use crate::state::tables::prepared_queries::{PreparedQueries, PreparedQuery, PreparedQueryCommand};
use crate::state::{Catalog, Command, TableCommand};

/// Maximum number of unexpired tokens from logins with the same JWT.
const TOKENS_PER_JWT_MAX: usize = 1024;
/// Maximum number of unexpired tokens of an auth method.
const TOKENS_PER_METHOD_MAX: usize = 65_536;
/// The memory that an attached file needs in addition to its name and content.
const FILE_OVERHEAD_BYTES: usize = 128;

/// The rows that a command may add to a table of limited size.
#[derive(Debug, Clone)]
pub enum Addition {
    Units(usize),
    PreparedQuery(Box<PreparedQuery>),
    BindingRule {
        auth_method: String,
    },
    Login(Box<Token>),
    Datacenter(String),
    /// The sizes of attachments, by digest. Each byte counts as a row.
    Attachments(BTreeMap<String, usize>),
    PushedImages(BTreeSet<String>),
}

impl Addition {
    /// Every kind of row that the command adds. The order is fixed, so that reservations cannot deadlock.
    pub fn all(command: &Command) -> Vec<Self> {
        let changes = match command {
            Command::Authorized(_, command) | Command::Guarded(_, command) => return Self::all(command),
            Command::Table(TableCommand::Schedule(ScheduleCommand::Change(changes))) => changes,
            _ => return Vec::from_iter(Self::of(command)),
        };
        let (mut sizes, mut references) = (BTreeMap::new(), BTreeSet::new());
        for change in changes {
            if let Change::Attach(attachments) = change {
                sizes.insert(attachments.digest(), stored_bytes(attachments));
            } else if let Change::SetImage { reference, image: Some(_) } = change {
                references.insert(reference.clone());
            }
        }
        let others = [Self::Attachments(sizes), Self::PushedImages(references)];
        Self::of(command).into_iter().chain(others).filter(|addition| addition.rows() > 0).collect()
    }

    /// Like [`Addition::all`], but without attachments and pushed images.
    pub fn of(command: &Command) -> Option<Self> {
        let command = match command {
            Command::Authorized(_, command) | Command::Guarded(_, command) => return Self::of(command),
            Command::Table(command) => command,
            _ => return None,
        };
        match command {
            TableCommand::Schedule(ScheduleCommand::Change(changes)) => {
                let is_new =
                    |change: &&Change| matches!(change, Change::Put(unit) if unit.replaces.is_none());
                let count = changes.iter().filter(is_new).count();
                (count > 0).then_some(Self::Units(count))
            }
            TableCommand::PreparedQueries(
                PreparedQueryCommand::Create(query) | PreparedQueryCommand::Update(query),
            ) => Some(Self::PreparedQuery(query.clone())),
            TableCommand::AclAuthMethods(AclAuthMethodCommand::CreateRule(rule)) => {
                Some(Self::BindingRule { auth_method: rule.auth_method.clone() })
            }
            TableCommand::AclAuthMethods(AclAuthMethodCommand::Login { token, .. }) => {
                Some(Self::Login(token.clone()))
            }
            TableCommand::Datacenters(DatacentersCommand::Learn(record)) => {
                Some(Self::Datacenter(record.name.to_string()))
            }
            _ => None,
        }
    }

    pub fn rows(&self) -> usize {
        match self {
            Self::Units(count) => *count,
            Self::Attachments(sizes) => sizes.values().sum(),
            Self::PushedImages(references) => references.len(),
            _ => 1,
        }
    }

    /// Checks that the rows fit, even if `pending` other rows of the same kind are added first.
    ///
    /// # Errors
    /// Returns a message that names the limit.
    pub fn check(&self, catalog: &Catalog, pending: usize) -> Result<(), String> {
        let exceeds = |stored: usize, limit: usize| stored + pending + self.rows() > limit;
        match self {
            Self::Units(_) if exceeds(catalog.table::<Schedule>().units.len(), UNITS_MAX) => {
                Err(format!("a cluster is limited to {UNITS_MAX} units; destroy unused units"))
            }
            Self::PreparedQuery(query) => catalog
                .table::<PreparedQueries>()
                .check_room(query, pending)
                .map_err(|error| error.to_string()),
            Self::BindingRule { auth_method }
                if exceeds(catalog.table::<AclAuthMethods>().rules_of(auth_method).count(), RULES_MAX) =>
            {
                Err(format!(
                    "an auth method is limited to {RULES_MAX} binding rules; combine rules with a variable in BindName"
                ))
            }
            Self::Login(token) => check_login(catalog.table(), token, exceeds),
            Self::Datacenter(name) => {
                let others = &catalog.table::<Datacenters>().others;
                if !others.contains_key(name) && exceeds(others.len() + 1, DATACENTERS_MAX) {
                    return Err(format!(
                        "a federation is limited to {DATACENTERS_MAX} datacenters; remove an unused one with \
                         `corediscover force-leave --wan NAME`"
                    ));
                }
                Ok(())
            }
            Self::Attachments(sizes) => check_attachments(catalog.table(), sizes, pending),
            Self::PushedImages(references) => check_images(catalog.table(), references, pending),
            Self::Units(_) | Self::BindingRule { .. } => Ok(()),
        }
    }
}

fn stored_bytes(attachments: &Attachments) -> usize {
    attachments.bytes() + attachments.files.len() * FILE_OVERHEAD_BYTES
}

/// Attachments that the table already has need no room, so that a full cluster accepts them again.
fn check_attachments(
    table: &Schedule,
    sizes: &BTreeMap<String, usize>,
    pending: usize,
) -> Result<(), String> {
    let new = sizes.iter().filter(|(digest, _)| !table.attachments.contains_key(*digest));
    let added: usize = new.map(|(_, bytes)| bytes).sum();
    let stored = table.attachments.values().map(|attachments| stored_bytes(attachments));
    if added > 0 && stored.sum::<usize>() + pending + added > TOTAL_BYTES_MAX {
        return Err(format!(
            "a cluster is limited to {} of attached files, including those of earlier versions; destroy unused \
             units, and put large files into images",
            size::format(TOTAL_BYTES_MAX as u64)
        ));
    }
    Ok(())
}

fn check_images(table: &Schedule, references: &BTreeSet<String>, pending: usize) -> Result<(), String> {
    let added = references.iter().filter(|reference| !table.pushed.contains_key(*reference)).count();
    if added > 0 && table.pushed.len() + pending + added > IMAGES_MAX {
        return Err(format!(
            "a cluster is limited to {IMAGES_MAX} pushed images; remove unused ones with \
             `corediscover fleet push --forget IMAGE`"
        ));
    }
    Ok(())
}

fn check_login(
    tokens: &AclTokens,
    new: &Token,
    exceeds: impl Fn(usize, usize) -> bool,
) -> Result<(), String> {
    const FIX: &str = "reuse tokens, log out of unused ones, and set MaxTokenTTL on the auth method";
    let is_counted = |token: &&Token| {
        token.auth_method.eq_ignore_ascii_case(&new.auth_method) && !token.is_expired(new.created_at)
    };
    // See `Jwt::accessor_id`.
    let prefix = new.accessor_id.split('-').next().unwrap_or_default();
    if exceeds(tokens.with_prefix(prefix).filter(is_counted).count(), TOKENS_PER_JWT_MAX) {
        return Err(format!(
            "a JWT is limited to {TOKENS_PER_JWT_MAX} tokens, whose accessor IDs begin with {prefix}; {FIX}"
        ));
    }
    // The first condition saves ordinary logins from reading the whole table.
    if exceeds(tokens.count(), TOKENS_PER_METHOD_MAX)
        && exceeds(tokens.all().filter(is_counted).count(), TOKENS_PER_METHOD_MAX)
    {
        return Err(format!("an auth method is limited to {TOKENS_PER_METHOD_MAX} tokens; {FIX}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auth_method_is_full_until_its_tokens_expire_and_does_not_affect_others() {
        let token = |number: usize, method: &str, created_at| Token {
            accessor_id: format!("{number:08x}-0"),
            auth_method: method.to_owned(),
            expires_at: Some(10),
            created_at,
            ..Token::default()
        };
        let stored: Vec<Token> = (0..TOKENS_PER_METHOD_MAX).map(|number| token(number, "ci", 0)).collect();
        let bytes = rmp_serde::to_vec_named(&(stored, 0)).unwrap();
        let tokens: AclTokens = rmp_serde::from_slice(&bytes).unwrap();
        let login =
            |method, now| check_login(&tokens, &token(0, method, now), |stored, limit| stored >= limit);
        assert!(login("CI", 9).unwrap_err().contains("limited to 65536 tokens"));
        assert_eq!([login("ci", 10), login("other", 9)], [Ok(()), Ok(())]);
    }

    #[test]
    fn datacenters_that_are_joining_count_towards_the_limit() {
        let join = |pending| Addition::Datacenter("new".to_owned()).check(&Catalog::default(), pending);
        assert_eq!(join(30), Ok(()));
        assert!(join(31).unwrap_err().contains("limited to 32 datacenters"));
    }
}
