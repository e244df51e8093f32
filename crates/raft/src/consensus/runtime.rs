//! Raft's async runtime in tests: tokio, except that random numbers come from this thread's simulation, if
//! there is one, and tasks stop with the simulated process that spawned them.

use std::future::Future;
use std::time::Duration;

use corediscover_host::simulation::running;
use openraft::AsyncRuntime;
use openraft::impls::TokioRuntime;
use rand::TryRng;

/// Raft's runtime in tests.
#[derive(Debug)]
pub(crate) struct Runtime;

/// The simulation's RNG, or the real one outside a simulation.
pub(crate) struct TestRng;

impl TryRng for TestRng {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        self.try_next_u64().map(|number| u32::try_from(number >> 32).expect("32 bits remain"))
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        let bits = running::bits().map(|bits| u64::try_from(bits >> 64).expect("64 bits remain"));
        Ok(bits.unwrap_or_else(rand::random))
    }

    fn try_fill_bytes(&mut self, to: &mut [u8]) -> Result<(), !> {
        for chunk in to.chunks_mut(8) {
            chunk.copy_from_slice(&self.try_next_u64()?.to_le_bytes()[..chunk.len()]);
        }
        Ok(())
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + Send> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = TestRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        let Some(process) = running::process() else { return running::spawn(future) };
        let task = running::spawn(running::within(process, future));
        running::own(process, task.abort_handle());
        task
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> TestRng {
        TestRng
    }

    fn new(_threads: usize) -> Self {
        Self
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        TokioRuntime::new(1).block_on(future)
    }
}
