//! A client outside the cluster that keeps publishing and reading numbered posts, and records which were acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::site::{Post, Site};
use crate::machines::TIMEOUT;
use crate::wait::until_ok;

const INTERVAL: Duration = Duration::from_millis(500);

/// The requests during one step of the scenario.
#[derive(Default)]
pub(super) struct Availability {
    pub(super) failures: Vec<String>,
    /// The longest time between two successful requests that have a failure between them.
    pub(super) outage: Duration,
}

#[derive(Default)]
struct Ledger {
    acknowledged: Vec<Post>,
    availability: Availability,
}

pub(super) struct Author {
    ledger: Arc<Mutex<Ledger>>,
    is_closed: Arc<AtomicBool>,
}

impl Author {
    pub(super) fn start(site: Arc<Site>) -> Self {
        let author = Self { ledger: Arc::default(), is_closed: Arc::default() };
        let (ledger, is_closed) = (author.ledger.clone(), author.is_closed.clone());
        spawn(move || {
            let (mut last_success, mut has_failed) = (Instant::now(), false);
            let mut record = |result: Result<Post, String>| {
                let availability = &mut ledger.lock().availability;
                if let Err(error) = &result {
                    availability.failures.push(format!("{} {}", jiff::Timestamp::now(), error.trim_end()));
                    has_failed = true;
                } else {
                    if std::mem::take(&mut has_failed) {
                        availability.outage = availability.outage.max(last_success.elapsed());
                    }
                    last_success = Instant::now();
                }
                result.ok()
            };
            // A failed request may have stored its post, so no number is used twice.
            for number in (1..).take_while(|_| !is_closed.load(Ordering::SeqCst)) {
                if let Some(post) = record(site.publish(number)) {
                    record(site.read(&post));
                    ledger.lock().acknowledged.push(post);
                }
                sleep(INTERVAL);
            }
        });
        author
    }

    /// Waits for some more posts. Returns all acknowledged posts, and the availability since the previous call.
    #[track_caller]
    pub(super) fn end_step(&self) -> (Vec<Post>, Availability) {
        let before = self.ledger.lock().acknowledged.len();
        until_ok(TIMEOUT, || {
            let mut ledger = self.ledger.lock();
            if ledger.acknowledged.len() < before + 3 {
                return Err(format!("the blog accepts no posts: {:?}", ledger.availability.failures.last()));
            }
            Ok((ledger.acknowledged.clone(), std::mem::take(&mut ledger.availability)))
        })
    }
}

impl Drop for Author {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }
}
