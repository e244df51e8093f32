//! Clients outside the cluster that send numbered POSTs, and never repeat one.

use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

use crate::machines::{Machine, TIMEOUT};
use crate::wait::eventually;

const PROTOCOLS: [&str; 2] = ["--http1.1", "--http2-prior-knowledge"];
/// The seconds for which the service works on a request. The slow ones outlast the withdrawal of a replica.
const DURATIONS: [&str; 2] = ["0", "5"];
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// Runs curl on this host, and returns the response or the error.
pub(super) fn curl(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new("curl")
        .args(["-fsS", "--noproxy", "*", "--max-time", "120"])
        .args(arguments)
        .output()
        .unwrap();
    let [response, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(response) } else { Err(error) }
}

#[derive(Default)]
struct Ledger {
    is_closed: AtomicBool,
    sent: AtomicUsize,
    failures: Mutex<Vec<String>>,
}

pub(super) struct Orders {
    ledger: Arc<Ledger>,
    clients: Vec<JoinHandle<()>>,
}

impl Orders {
    /// Each client sends its requests to all machines in turn.
    pub(super) fn start(machines: &[Machine]) -> Self {
        let ledger = Arc::<Ledger>::default();
        let client = |protocol: &'static str, seconds: &str| {
            let urls: Vec<_> = machines
                .iter()
                .map(|one| format!("http://{}/cgi-bin/order?{seconds}", one.address))
                .collect();
            let ledger = ledger.clone();
            spawn(move || {
                for url in urls.iter().cycle().take_while(|_| !ledger.is_closed.load(Ordering::SeqCst)) {
                    let number = ledger.sent.fetch_add(1, Ordering::SeqCst);
                    let result = curl(&[protocol, "--data-binary", &format!("{number}\n"), url]);
                    if !result.as_ref().is_ok_and(|response| response.starts_with("stored")) {
                        let time = jiff::Timestamp::now();
                        ledger.failures.lock().unwrap().push(format!("{time} {protocol} {url}: {result:?}"));
                    }
                    sleep(PAUSE);
                }
            })
        };
        let clients = PROTOCOLS
            .iter()
            .flat_map(|protocol| DURATIONS.map(|seconds| client(protocol, seconds)))
            .collect();
        Self { ledger, clients }
    }

    /// Waits for some more requests, and asserts that none has failed so far.
    #[track_caller]
    pub(super) fn assert_none_failed(&self, event: &str) {
        let sent = || self.ledger.sent.load(Ordering::SeqCst);
        let before = sent();
        eventually(TIMEOUT, "the clients keep sending", || (sent() > before + 6).then_some(()));
        let failures = self.ledger.failures.lock().unwrap().clone();
        assert!(
            failures.is_empty(),
            "of {} requests, these have failed until {event}: {failures:#?}",
            sent()
        );
    }

    /// Returns the number of requests, after asserting that all have succeeded.
    pub(super) fn finish(mut self) -> usize {
        self.ledger.is_closed.store(true, Ordering::SeqCst);
        self.clients.drain(..).for_each(|client| client.join().unwrap());
        assert_eq!(*self.ledger.failures.lock().unwrap(), [""; 0]);
        self.ledger.sent.load(Ordering::SeqCst)
    }
}

impl Drop for Orders {
    fn drop(&mut self) {
        self.ledger.is_closed.store(true, Ordering::SeqCst);
    }
}
