//! A reusable timer for hyper's idle timeout.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use parking_lot::Mutex;
use tokio::time::sleep_until;

/// The idle timer of one connection. Hyper creates a new sleep before each request, but all threads share the
/// runtime's timer list. This timer stays registered and is only reset, which takes no lock.
#[derive(Clone, Default)]
pub(super) struct IdleTimer(Arc<Mutex<Option<Pin<Box<tokio::time::Sleep>>>>>);

/// One sleep on the shared timer. The next sleep may start only after this one is dropped.
struct Wait {
    timer: IdleTimer,
    deadline: Instant,
    has_begun: bool,
}

impl Timer for IdleTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        Box::pin(Wait { timer: self.clone(), deadline, has_begun: false })
    }

    fn now(&self) -> Instant {
        tokio::time::Instant::now().into()
    }
}

impl Sleep for Wait {}

impl Future for Wait {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let deadline = tokio::time::Instant::from(this.deadline);
        let mut timer = this.timer.0.lock();
        let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if !std::mem::replace(&mut this.has_begun, true) {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hyper::rt::Timer as _;

    use super::IdleTimer;

    #[tokio::test(start_paused = true)]
    async fn each_wait_lasts_until_its_own_deadline() {
        const SECOND: Duration = Duration::from_secs(1);
        let timer = IdleTimer::default();
        let begin = timer.now();
        for _ in 0..3 {
            let interrupted = tokio::time::timeout(SECOND / 2, timer.sleep(SECOND)).await;
            assert!(interrupted.is_err(), "a request came first");
        }
        for seconds in [1_u32, 9, 2] {
            let begin = timer.now();
            timer.sleep(SECOND * seconds).await;
            assert_eq!((timer.now() - begin).as_secs(), u64::from(seconds));
        }
        assert_eq!((timer.now() - begin).as_secs(), 13);
    }
}
