//! Simulates two federated datacenters while the network between them is slow or cut, and servers are replaced.

use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{ApiRequest, Call, Outcome, Reply};
use corediscover_agent_core::handle::Consensus;
use corediscover_base::cluster_key::ClusterKey;
use corediscover_catalog::state::{Command, Condition, KvWrite};
use corediscover_host::simulation::network::{Net, NetworkConditions};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::machine::{End, Machine, Process};
use super::on_simulated_clock;
use crate::federation::Backend;

/// Each datacenter has three servers and one client.
const MACHINES: usize = 4;
const CLIENTS: [usize; 2] = [3, 7];
/// The time in which every server notices a partition.
const DETECTION: Duration = Duration::from_secs(7);
const AT_ONCE: Duration = Duration::from_millis(250);

/// Stands in for the HTTP API: it creates the KV entry that a request names, and blocks on reads.
struct Keys(Arc<dyn Consensus>);

impl Backend for Keys {
    fn serve(&self, call: Call) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            let Call::Api(request) = call else { return Err(Failure::unexpected()) };
            if request.method == "GET" {
                sleep(request.wait).await;
            } else {
                let write = KvWrite {
                    key: request.parameter,
                    value: "".into(),
                    flags: 0,
                    condition: Condition::None,
                };
                self.0.propose(Command::KvWrite(write)).await.map_err(Failure::other)?;
            }
            Ok(Reply::Bool(true))
        })
    }
}

fn request(method: &str, wait: Duration) -> Call {
    let (method, parameter) = (method.to_owned(), "key".to_owned());
    Call::Api(Box::new(ApiRequest {
        method,
        parameter,
        body: Some("".into()),
        wait,
        ..ApiRequest::default()
    }))
}

struct Pair {
    net: Net,
    machines: Vec<Machine>,
}

impl Pair {
    /// Only one server has a join address, and that address belongs to the first server of `dc1`.
    async fn start(seed: u64) -> Self {
        let mut pair = Self { net: Net::new(seed), machines: Vec::new() };
        for number in 0..2 * MACHINES {
            let mut machine = Machine::new(number, (!CLIENTS.contains(&number)).then_some(3));
            machine.key = Some(ClusterKey::new(&[1; 32]).unwrap());
            let join = (number == MACHINES).then(|| pair.machines[0].ip.to_string());
            machine.wan = Some((format!("dc{}", 1 + number / MACHINES), join.into_iter().collect()));
            let first = pair.machines.get(number - number % MACHINES).unwrap_or(&machine).gossip_address();
            machine.start(number as u64 + 1, &pair.net, &[first]).await.unwrap();
            let process = machine.process.as_ref().unwrap();
            process.federation.as_ref().unwrap().set_backend(Arc::new(Keys(process.consensus.clone())));
            pair.machines.push(machine);
        }
        pair.await_remote_writes().await;
        pair
    }

    fn process(&self, number: usize) -> &Process {
        self.machines[number].process.as_ref().unwrap()
    }

    async fn call_other(&self, from: usize, call: Call) -> (Outcome, Duration) {
        let begin = Instant::now();
        (
            self.process(from)
                .federation
                .as_ref()
                .unwrap()
                .call(if from < MACHINES { "dc2" } else { "dc1" }, call)
                .await,
            begin.elapsed(),
        )
    }

    async fn await_remote_writes(&self) {
        let deadline = Instant::now() + Duration::from_secs(30);
        for from in CLIENTS {
            while let (Err(failure), _) = self.call_other(from, request("PUT", Duration::ZERO)).await {
                assert!(Instant::now() < deadline, "machine {from}: {failure}");
                sleep(AT_ONCE).await;
            }
        }
    }

    /// Drops all packets from these machines of `dc1` to `dc2`, and optionally those in the other direction.
    fn cut(&self, machines: std::ops::Range<usize>, both_ways: bool) {
        for one in &self.machines[machines] {
            for other in &self.machines[MACHINES..] {
                self.net.cut(one.ip, other.ip);
                if both_ways {
                    self.net.cut(other.ip, one.ip);
                }
            }
        }
    }

    async fn assert_local_writes_are_fast(&self) {
        for number in CLIENTS {
            let begin = Instant::now();
            Keys(self.process(number).consensus.clone()).serve(request("PUT", Duration::ZERO)).await.unwrap();
            assert!(begin.elapsed() < AT_ONCE, "a local write took {:?}", begin.elapsed());
        }
    }
}

fn simulate(run: impl AsyncFn(Pair, u64)) {
    for seed in 1..=if histories::soak::is_on() { 50 } else { 2 } {
        on_simulated_clock(seed, async { run(Pair::start(seed).await, seed).await });
    }
}

#[test]
fn partition_fails_remote_requests_quickly_and_leaves_local_ones_alone() {
    simulate(async |pair, seed| {
        pair.cut(0..MACHINES, seed % 2 == 0);
        let ((read, took), (write, _), ()) = tokio::join!(
            pair.call_other(3, request("GET", Duration::from_mins(5))),
            pair.call_other(7, request("PUT", Duration::ZERO)),
            pair.assert_local_writes_are_fast(),
        );
        assert!(read == Err(Failure::Unreachable) && took < DETECTION, "{read:?} after {took:?}");
        assert!(
            matches!(write, Err(Failure::Uncertain(_))),
            "a write that was sent is never repeated: {write:?}"
        );
        sleep(DETECTION).await;
        for from in 0..2 * MACHINES {
            let (write, took) = pair.call_other(from, request("PUT", Duration::ZERO)).await;
            assert!(write == Err(Failure::Unreachable) && took < AT_ONCE, "{write:?} after {took:?}");
        }
        pair.assert_local_writes_are_fast().await;
        pair.net.heal();
        pair.net.weather(NetworkConditions { delay_max: Duration::from_millis(50), lost: 0, doubled: 0 });
        pair.await_remote_writes().await;
    });
}

#[test]
fn servers_that_are_replaced_during_a_partition_are_found_without_a_join_address() {
    simulate(async |mut pair, _| {
        sleep(DETECTION).await;
        pair.cut(0..MACHINES, true);
        for number in [0, MACHINES] {
            pair.machines[number].end(&pair.net, End::PowerLost);
        }
        sleep(Duration::from_secs(25)).await;
        pair.net.heal();
        // Only the new server of dc1 has a route, and it is not in the list of dc2 yet.
        pair.cut(0..3, true);
        pair.await_remote_writes().await;
        let servers = |from, name: &str| {
            pair.process(from).federation.as_ref().unwrap().table().others[name]
                .servers
                .keys()
                .cloned()
                .collect::<Vec<_>>()
        };
        assert_eq!([servers(7, "dc1"), servers(3, "dc2")], [["m1", "m2", "m3"], ["m5", "m6", "m7"]]);
        assert_eq!(pair.call_other(1, request("PUT", Duration::ZERO)).await.0, Ok(Reply::Bool(true)));
    });
}

#[test]
fn blocking_queries_beyond_a_tokens_share_are_refused_and_affect_neither_writes_nor_other_tokens() {
    on_simulated_clock(1, async {
        let pair = Pair::start(1).await;
        let reads =
            futures_util::future::join_all((0..1600).map(|_| pair.call_other(3, request("GET", DETECTION))));
        let (reads, (write, took)) = tokio::join!(reads, async {
            sleep(DETECTION / 2).await;
            let Call::Api(mut read) = request("GET", AT_ONCE) else { unreachable!() };
            read.token = "another".into();
            assert!(pair.call_other(3, Call::Api(read)).await.0.is_ok());
            pair.call_other(3, request("PUT", Duration::ZERO)).await
        });
        assert!(write.is_ok() && took < AT_ONCE, "{write:?} after {took:?}");
        assert_eq!(reads.iter().filter(|(read, _)| read.is_ok()).count(), 1200);
        assert_eq!(
            reads.iter().filter(|(read, took)| *read == Err(Failure::Busy) && took.is_zero()).count(),
            400
        );
    });
}
