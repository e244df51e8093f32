//! The kernel's WireGuard, which is configured through netlink.

use std::net::IpAddr;

use anyhow::Context as _;
use corediscover_catalog::network::DEVICE;
use wireguard_uapi::set::{AllowedIp, Device, Peer, WgPeerF};
use wireguard_uapi::{DeviceInterface, WgSocket, get};

use super::{KEEPALIVE_SECONDS, Update};
use crate::model::peers::PeerChange;

fn connect() -> anyhow::Result<WgSocket> {
    WgSocket::connect().context("cannot connect to the kernel's WireGuard")
}

pub(super) fn get() -> anyhow::Result<get::Device> {
    connect()?.get_device(DeviceInterface::from_name(DEVICE)).with_context(|| format!("cannot read {DEVICE}"))
}

pub(super) fn set(update: &Update) -> anyhow::Result<()> {
    let mut socket = connect()?;
    let device = Device {
        private_key: update.private_key.as_ref(),
        listen_port: update.port,
        ..Device::from_ifname(DEVICE)
    };
    // The library's error can quote the whole request, which contains the private key.
    socket
        .set_device(device)
        .ok()
        .with_context(|| format!("the kernel has rejected the key or the port of {DEVICE}"))?;
    for change in &update.peers {
        let addresses: Vec<(IpAddr, u8)>;
        let peer = match change {
            PeerChange::Remove(key) => Peer::from_public_key(key).flags(vec![WgPeerF::RemoveMe]),
            PeerChange::Set { key, endpoint, blocks, replaces_blocks } => {
                addresses = blocks.iter().map(|block| (block.network().into(), block.prefix_len())).collect();
                let allowed =
                    addresses.iter().map(|(ipaddr, prefix)| AllowedIp { ipaddr, cidr_mask: Some(*prefix) });
                Peer::from_public_key(key)
                    .flags(if *replaces_blocks { vec![WgPeerF::ReplaceAllowedIps] } else { Vec::new() })
                    .endpoint(endpoint)
                    .persistent_keepalive_interval(KEEPALIVE_SECONDS)
                    .allowed_ips(allowed.collect())
            }
        };
        socket
            .set_device(Device::from_ifname(DEVICE).peers(vec![peer]))
            .with_context(|| format!("cannot configure a peer of {DEVICE}"))?;
    }
    Ok(())
}
