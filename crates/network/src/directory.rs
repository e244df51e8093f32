//! Follows the directory of applications, and stores it, so that names and stable addresses work without an agent.

use std::sync::Arc;
use std::time::{Duration, Instant};

use corediscover_client::Client;
use corediscover_host::hint::causes;
use corediscover_host::runtime::spawn_blocking;
use corediscover_registration::directory::{Condition, Directory, Names};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster;
use crate::machine::Machine;
use crate::model::memory::Memory;

const QUERY_TIMEOUT: Duration = Duration::from_mins(1);
/// The return of an agent does not end a query, so the queries are short while one is away.
const QUERY_TIMEOUT_WITH_ABSENT_AGENT: Duration = Duration::from_secs(5);
/// A replica is stopped two seconds after its withdrawal, so the follower has to return soon after its agent.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The delay after a response, for each container in it.
const DELAY_PER_CONTAINER: Duration = Duration::from_micros(100);

/// A directory with its index.
#[derive(Default)]
pub(crate) struct Listing {
    pub directory: Directory,
    pub names: Names,
}

impl Listing {
    pub(crate) fn new(directory: Directory) -> Arc<Self> {
        Arc::new(Self { names: Names::new(&directory), directory })
    }
}

/// An error changes nothing. The follower of the topology reports it, because it has the same cause.
pub(crate) async fn follow(client: &Client, listings: watch::Sender<Arc<Listing>>) -> ! {
    let (mut memory, mut index, began) = (Memory::default(), 0, Instant::now());
    loop {
        let before = listings.borrow().clone();
        let is_in_doubt =
            before.directory.containers.iter().any(|one| one.condition == Condition::Unconfirmed);
        let wait = if is_in_doubt { QUERY_TIMEOUT_WITH_ABSENT_AGENT } else { QUERY_TIMEOUT };
        let mut directory;
        (directory, index) = match cluster::next_directory(client, index, wait).await {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(%error, "cannot read the directory of applications");
                index = 0;
                sleep(RETRY_INTERVAL).await;
                continue;
            }
        };
        memory.complete(&mut directory, &before.directory, began.elapsed());
        let count = directory.containers.len().try_into().unwrap_or(u32::MAX);
        if directory != before.directory {
            listings.send_replace(Listing::new(directory));
        }
        sleep(DELAY_PER_CONTAINER.saturating_mul(count)).await;
    }
}

/// Stores each new directory. A slow disk must not delay the rules, so this is a loop of its own.
pub(crate) async fn store(machine: &Machine, mut listings: watch::Receiver<Arc<Listing>>) -> ! {
    loop {
        listings.changed().await.expect("the follower never ends");
        let (machine, listing) = (machine.clone(), listings.borrow_and_update().clone());
        if let Ok(Err(error)) = spawn_blocking(move || machine.store_directory(&listing.directory)).await {
            tracing::warn!("{}", causes(&error));
        }
    }
}
