//! Keeps concurrent writes from passing a limit on rows together.
//!
//! The leader counts the rows that it has admitted, and assumes that none of them is in its catalog yet. Only if a
//! write does not fit under that assumption does it wait for the earlier ones. Writes far from a limit therefore
//! stay concurrent, and a write whose client has disconnected still counts.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;

use corediscover_agent_core::handle::{NoLeader, ProposeError, ReadMode};
use corediscover_catalog::limits::Addition;
use corediscover_catalog::state::Command;
use tokio::sync::{Mutex, OwnedRwLockReadGuard, RwLock};

use super::state::ServerState;
use super::write::Write;

/// Each kind of row has its own queue, so that a flood of one kind does not delay the others.
#[derive(Default)]
pub(super) struct Quotas(parking_lot::Mutex<HashMap<Discriminant<Addition>, Arc<Mutex<Admitted>>>>);

#[derive(Default)]
struct Admitted {
    /// An upper bound on the admitted rows that have not been applied.
    rows: usize,
    /// Each admitted write holds a read lock until it completes or is cancelled.
    writing: Arc<RwLock<()>>,
}

impl ServerState {
    /// Reserves room for a write. The caller must hold the guard while it passes the write to Raft.
    pub(super) async fn reserve(
        &self,
        addition: &Addition,
    ) -> Result<OwnedRwLockReadGuard<()>, ProposeError> {
        // The catalog must include the writes that earlier leaders admitted.
        self.replica.wait_applied(self.read_index_here(ReadMode::Default).await?).await;
        let queue = self.quotas.0.lock().entry(discriminant(addition)).or_default().clone();
        let mut admitted = queue.lock().await;
        let check = |pending| {
            addition.check(&self.replica.load(), pending).map_err(|reason| ProposeError::over_limit(&reason))
        };
        if check(admitted.rows).is_err() {
            check(0)?;
            drop(admitted.writing.write().await);
            self.flush_writes().await?;
            admitted.rows = 0;
            check(0)?;
        }
        admitted.rows += addition.rows();
        Ok(admitted.writing.clone().read_owned().await)
    }

    /// Writes an empty entry, which is applied after every write that Raft has received, even a cancelled one.
    async fn flush_writes(&self) -> Result<(), ProposeError> {
        let empty = Write::new(&Command::Batch(Vec::new()))
            .map_err(|error| ProposeError::Unavailable(error.to_string()))?;
        let (index, _) = self.write_as_leader(empty).await.map_err(|error| match error {
            // The caller's own write has not been sent, so it can be repeated.
            ProposeError::Uncertain(_) => NoLeader.into(),
            error => error,
        })?;
        self.replica.wait_applied(index).await;
        Ok(())
    }
}
