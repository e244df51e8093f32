//! The limit on the rows that a transaction returns. It changes only the response, never what the transaction writes.

use super::txn::{TxnAnswer, TxnError, TxnRow};

/// Maximum size of a result in bytes, chosen so that the result fits into one message between agents.
/// A `get-tree` counts every KV entry under its prefix, including entries that the token may not read.
pub const TXN_RESULT_BYTES_MAX: usize = 48 << 20;
/// The fixed overhead in bytes that is counted for each row.
const ROW_BYTES: usize = 128;
/// The error message for a transaction whose operations all succeeded, but whose result is too large. It is
/// then the only error. Agents of release 0.2 pass it on to their clients.
const TOO_LARGE: &str = "all operations succeeded, but the result exceeds the size limit and was left out";

/// Collects rows until they exceed the limit.
#[derive(Debug, Default)]
pub(super) struct Rows {
    rows: Vec<TxnRow>,
    bytes: usize,
}

impl Rows {
    pub(super) fn push(&mut self, row: TxnRow) {
        self.extend([row]);
    }

    /// Adds rows, and stops consuming the iterator once the limit is exceeded, which also bounds the running
    /// time.
    pub(super) fn extend(&mut self, rows: impl IntoIterator<Item = TxnRow>) {
        for row in rows {
            if self.bytes > TXN_RESULT_BYTES_MAX {
                return;
            }
            self.bytes += ROW_BYTES + size_of_row(&row);
            self.rows.push(row);
        }
    }

    /// The result of a transaction whose operations all succeeded.
    pub(super) fn into_answer(self) -> TxnAnswer {
        if self.bytes <= TXN_RESULT_BYTES_MAX {
            return TxnAnswer { rows: self.rows, errors: Vec::new() };
        }
        TxnAnswer { rows: Vec::new(), errors: vec![TxnError { op: 0, what: TOO_LARGE.to_owned() }] }
    }
}

impl TxnAnswer {
    /// Whether all operations succeeded, but their rows were left out because they exceed [`TXN_RESULT_BYTES_MAX`].
    pub fn is_too_large(&self) -> bool {
        matches!(&self.errors[..], [error] if error.what == TOO_LARGE)
    }

    /// Whether all operations succeeded.
    pub fn has_succeeded(&self) -> bool {
        self.errors.is_empty() || self.is_too_large()
    }
}

fn size_of_row(row: &TxnRow) -> usize {
    let encoded = match row {
        TxnRow::Kv(entry) => return entry.key.len() + entry.value.len(),
        TxnRow::Node(node) => rmp_serde::to_vec(node),
        TxnRow::Service(service) => rmp_serde::to_vec(service),
        TxnRow::Check(check) => rmp_serde::to_vec(check),
    };
    encoded.map_or(0, |bytes| bytes.len())
}

#[cfg(test)]
mod tests {
    use crate::state::{
        Catalog, Command, Condition, KvRead, KvWrite, NodeRegistration, Reply, RowVerb, TxnOp,
    };

    #[test]
    fn transaction_with_oversized_result_still_applies_on_every_agent() {
        let mut catalog = Catalog::default();
        catalog.apply(1, &Command::Protocol { number: 2 });
        let write = KvWrite {
            key: "a".to_owned(),
            value: vec![0; 1 << 20].into(),
            flags: 0,
            condition: Condition::None,
        };
        let mut ops = vec![TxnOp::KvWrite(write)];
        ops.extend(vec![TxnOp::KvRead(KvRead::GetTree("a".to_owned())); 100]);
        ops.push(TxnOp::Node(
            RowVerb::Set,
            NodeRegistration { node: "n".to_owned(), ..NodeRegistration::default() },
        ));
        let command = Command::Txn(ops);
        let result = catalog.apply(2, &command).result;
        assert!(matches!(&result, Ok(Reply::Txn(answer)) if answer.is_too_large() && answer.rows.is_empty()));
        assert_eq!((catalog.kv_count(), catalog.node_count()), (1, 1));
        assert!(command.for_every_agent(&result).is_some());
    }
}
