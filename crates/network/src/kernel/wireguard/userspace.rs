//! wireguard-go, which is configured through a Unix socket.

use std::os::unix::net::UnixStream;

use anyhow::Context as _;
use corediscover_catalog::network::DEVICE;
use wireguard_uapi::get;
use wireguard_uapi::xplatform::Client;
use wireguard_uapi::xplatform::error::GetDeviceError;
use wireguard_uapi::xplatform::parser::ParseGetResponseError::{
    IncompleteResponse, InternalBuildGetDeviceError,
};
use wireguard_uapi::xplatform::set::{AllowedIp, Device, Peer};

use super::{KEEPALIVE_SECONDS, Update};
use crate::model::peers::PeerChange;

pub(super) fn socket() -> String {
    format!("/run/wireguard/{DEVICE}.sock")
}

/// Connects to the socket, because a killed process leaves its file behind.
pub(super) fn is_running() -> bool {
    UnixStream::connect(socket()).is_ok()
}

/// Returns `None` if the device has no port yet, which the library treats as an error.
pub(super) fn get() -> anyhow::Result<Option<get::Device>> {
    match Client::create(socket()).get() {
        Err(GetDeviceError::ParseGetDevice(IncompleteResponse | InternalBuildGetDeviceError(_))) => Ok(None),
        result => result.map(Some).context("cannot read wireguard-go's configuration"),
    }
}

pub(super) fn set(update: &Update) -> anyhow::Result<()> {
    let peers = update.peers.iter().map(|change| match change {
        PeerChange::Remove(key) => Peer::from_public_key(*key).remove(true),
        PeerChange::Set { key, endpoint, blocks, replaces_blocks } => {
            let allowed = blocks
                .iter()
                .map(|block| AllowedIp { ipaddr: block.network().into(), cidr_mask: block.prefix_len() });
            Peer::from_public_key(*key)
                .replace_allowed_ips(*replaces_blocks)
                .endpoint(*endpoint)
                .persistent_keepalive_interval(KEEPALIVE_SECONDS)
                .allowed_ips(allowed.collect())
        }
    });
    let device = Device {
        private_key: update.private_key,
        listen_port: update.port,
        peers: peers.collect(),
        ..Device::default()
    };
    Client::create(socket()).set(device).context("cannot configure wireguard-go")
}
