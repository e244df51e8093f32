//! Reads and configures the WireGuard device, whichever implementation provides it.

mod creation;
mod netlink;
mod userspace;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use corediscover_host::program::within;
use ipnet::Ipv4Net;
use wireguard_uapi::get;

pub(crate) use self::creation::create;
use crate::model::peers::{self, DevicePeer, PeerChange};
use crate::model::plan::{Key, Plan};
use crate::model::status::Implementation;

/// Keepalives hold firewalls and NAT open, and make the time of the last handshake meaningful on an idle network.
const KEEPALIVE_SECONDS: u16 = 25;
const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Device {
    pub implementation: Implementation,
    private_key: Option<Key>,
    port: Option<u16>,
    pub peers: BTreeMap<Key, DevicePeer>,
}

/// The settings that differ from the plan.
pub(crate) struct Update {
    implementation: Implementation,
    private_key: Option<Key>,
    port: Option<u16>,
    peers: Vec<PeerChange>,
}

impl Device {
    pub(crate) async fn read() -> anyhow::Result<Self> {
        within("reading WireGuard's configuration", TIMEOUT, || {
            let (implementation, device) = if userspace::is_running() {
                (Implementation::Userspace, userspace::get()?)
            } else {
                (Implementation::Kernel, Some(netlink::get()?))
            };
            let peers = device.iter().flat_map(|device| &device.peers);
            Ok(Self {
                implementation,
                private_key: device.as_ref().and_then(|device| device.private_key),
                port: device.as_ref().map(|device| device.listen_port),
                peers: peers.map(|peer| (peer.public_key, convert(peer))).collect(),
            })
        })
        .await
    }

    /// Returns `None` if the device matches the plan.
    pub(crate) fn update_for(&self, plan: &Plan, private_key: Key) -> Option<Update> {
        let update = Update {
            implementation: self.implementation,
            private_key: Some(private_key).filter(|key| self.private_key != Some(*key)),
            port: Some(plan.settings.port).filter(|port| self.port != Some(*port)),
            peers: peers::changes(plan, &self.peers),
        };
        (update.private_key.is_some() || update.port.is_some() || !update.peers.is_empty()).then_some(update)
    }
}

impl Update {
    pub(crate) async fn apply(self) -> anyhow::Result<()> {
        let changed_peers = self.peers.len();
        within("configuring WireGuard", TIMEOUT, move || match self.implementation {
            Implementation::Kernel => netlink::set(&self),
            Implementation::Userspace => userspace::set(&self),
        })
        .await?;
        tracing::info!(changed_peers, "updated WireGuard's configuration");
        Ok(())
    }
}

fn convert(peer: &get::Peer) -> DevicePeer {
    let blocks = peer.allowed_ips.iter().filter_map(|allowed| match allowed.ipaddr {
        IpAddr::V4(address) => Ipv4Net::new(address, allowed.cidr_mask).ok(),
        IpAddr::V6(_) => None,
    });
    let age = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(peer.last_handshake_time);
    DevicePeer {
        endpoint: peer.endpoint,
        blocks: blocks.collect(),
        seconds_since_handshake: (!peer.last_handshake_time.is_zero()).then_some(age.as_secs()),
        received_bytes: peer.rx_bytes,
        sent_bytes: peer.tx_bytes,
    }
}
