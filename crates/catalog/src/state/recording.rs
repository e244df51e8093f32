//! Builds catalogs for the tests of tables, and compares their encoding with a fixture.

use bytes::Bytes;
use corediscover_base::protocol;

use super::tables::restoring::RestorePart;
use super::{Catalog, Command, Depth, Listed, Reply, ServerAnswer, ServerQuery, TableCommand};

/// The commands, the snapshot after them, and queries with their responses.
type Recording = (Vec<TableCommand>, Bytes, Vec<(ServerQuery, ServerAnswer)>);

impl Catalog {
    pub(crate) fn after_commands(commands: impl IntoIterator<Item = TableCommand>) -> Self {
        Self::with_protocol(protocol::CURRENT, commands)
    }

    fn with_protocol(number: u32, commands: impl IntoIterator<Item = TableCommand>) -> Self {
        let mut catalog = Self::default();
        for command in
            [Command::Protocol { number }].into_iter().chain(commands.into_iter().map(Command::Table))
        {
            catalog.apply(catalog.index() + 1, &command).result.unwrap();
        }
        catalog
    }

    pub(crate) fn after_restoring(mut self, saved: &Self) -> Self {
        let part =
            RestorePart { id: 1, number: 0, last: true, bytes: saved.to_bytes(Depth::Full).unwrap().into() };
        let outcome = self.apply(self.index() + 1, &Command::Table(TableCommand::Restoring(part)));
        assert_eq!(outcome.result, Ok(Reply::Bool(true)));
        self
    }
}

/// Asserts that the fixture decodes to these commands and queries, and to their results in the table `T`.
pub(crate) fn assert_recorded<T: Listed>(
    fixture: &[u8],
    commands: Vec<TableCommand>,
    queries: &[ServerQuery],
) {
    let needed = commands.iter().map(|command| Command::Table(command.clone()).protocol()).max().unwrap();
    let catalog = Catalog::with_protocol(needed, commands.clone());
    let reads: Vec<_> = queries.iter().map(|query| (query.clone(), catalog.server_query(query))).collect();
    let recorded: Recording = rmp_serde::from_slice(fixture).unwrap();
    assert_eq!(Catalog::from_bytes(&recorded.1).unwrap().table::<T>(), catalog.table::<T>());
    assert_eq!((recorded.0, recorded.2), (commands, reads));
}
