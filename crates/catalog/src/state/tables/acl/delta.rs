//! The changes to the replicated ACL rows since an index, which a primary datacenter sends instead of all rows.
//!
//! Any server can compute them from its catalog. A deletion leaves only the revision of a group behind, so the
//! remaining rows of such a group are listed. A checksum reveals everything else, such as a restored snapshot.

use std::collections::BTreeSet;

use corediscover_base::secret::TokenGroup;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::revisions::group_of_deleted;
use super::{AclReplication, AclRevisions, AclRow, Policy, Role, RowId, Token};
use crate::state::Catalog;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclDelta {
    /// The new and the changed rows.
    written: Vec<AclRow>,
    /// The groups in which rows may have been deleted.
    groups: BTreeSet<TokenGroup>,
    /// The unchanged rows in those groups.
    kept: BTreeSet<RowId>,
    /// Covers all replicated rows of the primary.
    checksum: [u8; 32],
}

impl AclDelta {
    /// The changes after the [`Catalog::acl_index`] `known`.
    pub fn since(catalog: &Catalog, known: u64) -> Self {
        let rows = AclReplication::export(catalog);
        let groups = catalog.table::<AclRevisions>().groups_since(known).collect();
        let mut delta =
            Self { written: Vec::new(), groups, kept: BTreeSet::new(), checksum: checksum(&rows) };
        for row in rows {
            if version(&row).is_some_and(|(_, index, _)| index > known) {
                delta.written.push(row);
            } else if delta.covers(&row) {
                delta.kept.extend(RowId::of(&row));
            }
        }
        delta
    }

    /// Updates an earlier result of [`AclReplication::export`]. Returns `None` if the outcome differs from the
    /// primary's rows, so that all of them must be read again.
    pub fn apply(self, mut rows: Vec<AclRow>) -> Option<Vec<AclRow>> {
        let written: BTreeSet<RowId> = self.written.iter().filter_map(RowId::of).collect();
        rows.retain(|row| {
            RowId::of(row)
                .is_some_and(|id| !written.contains(&id) && (self.kept.contains(&id) || !self.covers(row)))
        });
        rows.extend(self.written);
        // A row must follow the rows that it links to.
        rows.sort_by_cached_key(|row| {
            (matches!(row, AclRow::Token(_)), matches!(row, AclRow::Role(_)), RowId::of(row))
        });
        (checksum(&rows) == self.checksum).then_some(rows)
    }

    fn covers(&self, row: &AclRow) -> bool {
        match row {
            AclRow::Token(token) => self.groups.contains(&token.secret_id.hash().group()),
            row => version(row).is_some_and(|(id, ..)| self.groups.contains(&group_of_deleted(id))),
        }
    }
}

/// A replicated row's id, the index of its last change, and the hash of its content.
fn version(row: &AclRow) -> Option<(&str, u64, &str)> {
    match row {
        AclRow::Token(Token { accessor_id: id, modify_index, hash, .. })
        | AclRow::Role(Role { id, modify_index, hash, .. })
        | AclRow::Policy(Policy { id, modify_index, hash, .. }) => Some((id, *modify_index, hash)),
        _ => None,
    }
}

fn checksum(rows: &[AclRow]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    for (id, index, hash) in rows.iter().filter_map(version) {
        context.update(format!("{id} {index} {hash}\n").as_bytes());
    }
    let mut checksum = [0; 32];
    checksum.copy_from_slice(context.finish().as_ref());
    checksum
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tables::acl::{AclPolicyCommand, AclRoleCommand, AclTokenCommand};
    use crate::state::{Command, TableCommand};

    fn token(name: &str, local: bool) -> Box<Token> {
        let secret_id = format!("secret-{name}").into();
        Box::new(Token { accessor_id: name.to_owned(), secret_id, local, ..Token::default() })
    }

    fn write(catalog: &mut Catalog, command: TableCommand) {
        catalog.apply(catalog.index() + 1, &Command::Table(command)).result.unwrap();
    }

    fn primary(tokens: usize) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.apply(1, &Command::Protocol { number: corediscover_base::protocol::CURRENT });
        for number in 0..tokens {
            write(
                &mut catalog,
                TableCommand::AclTokens(AclTokenCommand::Create(token(&number.to_string(), false))),
            );
        }
        catalog
    }

    #[test]
    fn each_change_among_ten_thousand_tokens_is_sent_in_less_than_a_kibibyte() {
        let mut catalog = primary(10_000);
        let policy = Policy { id: "p".to_owned(), name: "p".to_owned(), ..Policy::default() };
        let role = Role { id: "r".to_owned(), name: "r".to_owned(), ..Role::default() };
        let updated = Token { description: "new".to_owned(), ..*token("7", false) };
        for (command, written) in [
            (TableCommand::AclTokens(AclTokenCommand::Create(token("local", true))), 0),
            (TableCommand::AclTokens(AclTokenCommand::Create(token("5-global", false))), 1),
            (TableCommand::AclTokens(AclTokenCommand::Update(updated.into())), 1),
            (TableCommand::AclTokens(AclTokenCommand::Delete { accessor_id: "8".to_owned() }), 0),
            (TableCommand::AclRoles(AclRoleCommand::Create(role.into())), 1),
            (TableCommand::AclPolicies(AclPolicyCommand::Create(policy.into())), 1),
            (TableCommand::AclPolicies(AclPolicyCommand::Delete { id: "p".to_owned() }), 0),
            (TableCommand::AclRoles(AclRoleCommand::Delete { id: "r".to_owned() }), 0),
        ] {
            let (known, rows) = (catalog.acl_index(), AclReplication::export(&catalog));
            write(&mut catalog, command);
            let delta = AclDelta::since(&catalog, known);
            assert_eq!(delta.written.len(), written);
            assert!(rmp_serde::to_vec_named(&delta).unwrap().len() < 1024);
            assert_eq!(delta.apply(rows), Some(AclReplication::export(&catalog)));
        }
    }

    #[test]
    fn primary_that_has_lost_writes_is_detected() {
        let (before, after) = (primary(3), primary(2));
        assert_eq!(AclDelta::since(&after, before.acl_index()).apply(AclReplication::export(&before)), None);
    }
}
