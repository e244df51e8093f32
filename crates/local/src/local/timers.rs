//! Periodic work: expiring TTL checks, synchronising delayed outputs, removing services that stay critical, and
//! saving the states of checks.

use std::sync::Arc;
use std::time::Duration;

use corediscover_host::runtime;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{Shared, unix_milliseconds};

/// Interval between scans for services that have been critical for too long, as in Consul.
const REAP_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between saves of the check states. After a crash, a TTL is off by at most this much.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// Sleep time when no deadline is pending. The exact value does not matter, because a new deadline wakes the
/// task.
const IDLE: Duration = Duration::from_hours(1);

pub(super) async fn run(shared: Arc<Shared>, stop: CancellationToken) -> anyhow::Result<()> {
    let mut reap = interval(REAP_INTERVAL);
    let mut save = interval(SAVE_INTERVAL);
    reap.set_missed_tick_behavior(MissedTickBehavior::Delay);
    save.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let (due, has_states) = {
            let mut state = shared.state.lock();
            // Adding the first check wakes this task.
            (state.tick(shared.now()), state.unsaved || !state.owned.checks.is_empty())
        };
        if due.changed {
            shared.wake(false);
        }
        let next = due.next.map_or_else(|| Instant::now() + IDLE, |next| shared.started + next);
        tokio::select! {
            () = stop.cancelled() => break,
            () = sleep_until(next) => {}
            () = shared.timers.notified() => {}
            _ = reap.tick() => remove_overdue(&shared).await,
            _ = save.tick(), if has_states => save_states(&shared).await,
        }
    }
    save_states(&shared).await;
    Ok(())
}

async fn remove_overdue(shared: &Arc<Shared>) {
    let overdue = shared.state.lock().overdue_services(shared.now());
    for (service_id, check_id) in overdue {
        let shared = shared.clone();
        let done = runtime::spawn_blocking(move || {
            let _lock = shared.registration_lock.lock();
            // Already removed, or registered again meanwhile.
            if shared.state.lock().overdue_service(&check_id, shared.now()) != Some(&service_id) {
                return;
            }
            match shared.deregister_service(&service_id) {
                Ok(()) => {
                    tracing::warn!(
                        "deregistered service {service_id}: check {check_id} was critical for too long"
                    );
                }
                Err(error) => tracing::error!("cannot deregister the critical service {service_id}: {error}"),
            }
            shared.publish();
        });
        if let Err(error) = done.await {
            tracing::error!("the removal of a critical service was interrupted: {error}");
        }
    }
}

async fn save_states(shared: &Arc<Shared>) {
    if shared.store.is_none() {
        return;
    }
    let states = {
        let mut state = shared.state.lock();
        if !std::mem::take(&mut state.unsaved) {
            return;
        }
        state.states(shared.now(), unix_milliseconds())
    };
    let saving = shared.clone();
    let saved = runtime::spawn_blocking(move || match &saving.store {
        Some(store) => store.put_states(&states),
        None => Ok(()),
    });
    let error = match saved.await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => format!("{error:#}"),
        Err(error) => error.to_string(),
    };
    shared.state.lock().unsaved = true;
    tracing::error!("cannot save the check states: {error}");
}
