//! Runs the same work for many machines at once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;

/// Maximum number of machines handled concurrently. Each needs a connection and may transfer the binary.
pub(crate) const THREADS_MAX: usize = 32;

/// Runs `work` for all `items` concurrently. `done` gets each result as it arrives. Returns the results in order.
pub fn on_all<Item: Sync, Out: Send>(
    items: &[Item],
    work: impl Fn(&Item) -> Out + Sync,
    done: impl FnMut(usize, &Out),
) -> Vec<Out> {
    on_all_limited(THREADS_MAX, items, work, done)
}

/// Like [`on_all`], for at most `threads` items at a time.
pub(crate) fn on_all_limited<Item: Sync, Out: Send>(
    threads: usize,
    items: &[Item],
    work: impl Fn(&Item) -> Out + Sync,
    mut done: impl FnMut(usize, &Out),
) -> Vec<Out> {
    let next = AtomicUsize::new(0);
    let (sender, results) = mpsc::sync_channel(threads);
    let mut ordered: Vec<Option<Out>> = items.iter().map(|_| None).collect();
    thread::scope(|scope| {
        for _ in 0..items.len().min(threads) {
            let (sender, next, work) = (sender.clone(), &next, &work);
            scope.spawn(move || {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(number) else { return };
                    // The receiver exists until all senders are dropped.
                    if sender.send((number, work(item))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for (number, result) in results {
            done(number, &result);
            ordered[number] = Some(result);
        }
    });
    ordered.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::on_all;

    #[test]
    fn results_are_in_order_and_each_is_reported_once() {
        let items: Vec<usize> = (0..100).collect();
        let mut reported = 0;
        let results = on_all(&items, |item| item * 2, |_, _| reported += 1);
        assert_eq!((results[99], results.len(), reported), (198, 100, 100));
        assert_eq!(on_all(&[0_u8; 0], |_| (), |_, ()| ()).len(), 0);
    }
}
