//! The DNS server for the containers in the cluster's networks. It resolves the names of applications, and forwards all
//! other queries to the machine's resolver.
//!
//! systemd-resolved listens on the same address, and cannot tell us who asks. The kernel prefers our sockets, because each
//! is bound to one bridge. The containers therefore need no other address and no other firewall rule, and
//! systemd-resolved serves them again whenever this process does not run. Two TCP sockets cannot share a port in that
//! way, so queries over TCP always go to systemd-resolved.
//!
//! Without that listener, this server does not run either, because its sockets would keep others from binding port 53.

mod askers;
mod server;
mod sockets;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;

use corediscover_catalog::network::RESOLVER;
use corediscover_host::descriptors;
use corediscover_host::hint::fault;
use corediscover_host::process::successor_can_take_over;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use self::askers::Askers;
use self::server::{Server, Shared};
pub(crate) use self::sockets::{Sockets, inherited};
use crate::directory::Listing;
use crate::machine::Machine;
use crate::model::plan::Plan;
use crate::{UNIT, kernel};

pub(crate) struct Resolver {
    shared: Arc<Shared>,
    /// By bridge.
    servers: BTreeMap<String, (Arc<UdpSocket>, AbortHandle)>,
    tasks: JoinSet<()>,
}

impl Resolver {
    pub(crate) fn start(machine: &Machine, listings: watch::Receiver<Arc<Listing>>) -> Self {
        // Each forwarded query has a socket.
        descriptors::raise_limit();
        let shared = Arc::new(Shared::new(Askers::new(machine.docker_socket.clone()), listings));
        let (mut tasks, following) = (JoinSet::new(), shared.clone());
        tasks.spawn(async move { following.askers.follow_docker().await });
        Self { shared, servers: BTreeMap::new(), tasks }
    }

    /// Serves the queries that have arrived during a restart, before the kernel's configuration is checked.
    pub(crate) fn take_over(&mut self, plan: &Plan, mut sockets: Sockets) {
        for (position, network) in plan.networks.iter().enumerate() {
            if let Some(socket) =
                sockets.remove(&network.bridge).and_then(|socket| UdpSocket::from_std(socket).ok())
            {
                self.serve(plan, position, socket);
            }
        }
    }

    /// Listens on exactly the plan's bridges, which must exist, or on none if systemd-resolved does not serve containers.
    pub(crate) fn follow(&mut self, plan: &Plan) -> anyhow::Result<()> {
        let has_upstream = kernel::has_resolver_address();
        self.servers.retain(|bridge, (socket, task)| {
            // A socket does not follow a bridge that was deleted and created again.
            let is_current = has_upstream
                && plan.has_bridge(bridge)
                && sockets::bridge_of(&**socket).as_ref() == Some(bridge);
            if !is_current {
                task.abort();
            }
            is_current
        });
        while self.tasks.try_join_next().is_some() {}
        for (position, network) in plan.networks.iter().enumerate() {
            if has_upstream && !self.servers.contains_key(&network.bridge) {
                let socket = sockets::bind(&network.bridge).and_then(UdpSocket::from_std).or_else(explain)?;
                self.serve(plan, position, socket);
            }
        }
        Ok(())
    }

    fn serve(&mut self, plan: &Plan, position: usize, socket: UdpSocket) {
        let (network, socket) = (plan.networks[position].clone(), Arc::new(socket));
        let bridge = network.bridge.clone();
        let server = Server {
            shared: self.shared.clone(),
            socket: socket.clone(),
            network,
            range: plan.settings.range,
        };
        self.servers.insert(bridge, (socket, self.tasks.spawn(server.run())));
    }

    /// Leaves the sockets with systemd, so that queries wait in them during a restart. systemd closes them if the unit
    /// stays stopped.
    pub(crate) async fn hand_over(mut self) {
        if !self.servers.is_empty() && successor_can_take_over().await {
            self.servers.values().for_each(|(socket, _)| sockets::store(socket));
            self.shared.finish().await;
        }
        self.tasks.shutdown().await;
    }
}

fn explain(error: std::io::Error) -> anyhow::Result<UdpSocket> {
    let effect = "so new containers get no stable addresses from DNS";
    if error.kind() == ErrorKind::PermissionDenied {
        return Err(fault(
            format!("{UNIT} is from an earlier release and may not listen on port 53, {effect}"),
            "install the unit that `corediscover units --network` writes",
        ));
    }
    Err(fault(
        format!("cannot listen on {RESOLVER}:53 ({error}), {effect}"),
        "`ss -lnup` shows which program has that port",
    ))
}
