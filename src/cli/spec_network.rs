//! The container network's flags, which `fleet up` and the provisioning commands share.

use corediscover_catalog::network::RequestedSettings;
use corediscover_provision::model::network::NetworkOptions;
use ipnet::Ipv4Net;

#[derive(clap::Args)]
pub(super) struct NetworkFlags {
    /// Connect the containers of all machines through WireGuard, for `docker run --network corediscover`.
    #[arg(long)]
    network: bool,
    /// Private IPv4 range for all containers; it must not overlap a machine's routes [default: that of the existing
    /// network, or 10.188.0.0/14].
    #[arg(long, value_name = "CIDR")]
    network_range: Option<Ipv4Net>,
    /// Prefix length of each machine's block of addresses in a network, from 22 to 29 [default: that of the existing
    /// network, or 26].
    #[arg(long, value_name = "N")]
    network_block_prefix: Option<u8>,
    /// Maximum number of machines in the container network, a power of two [default: that of the existing network, or
    /// 128].
    #[arg(long, value_name = "N")]
    network_max_machines: Option<u32>,
    /// UDP port of the container network [default: that of the existing network, or 8303].
    #[arg(long, value_name = "PORT")]
    network_port: Option<u16>,
    /// MTU of the container network [default: derived from the interface that leads to the other machines].
    #[arg(long, value_name = "BYTES")]
    network_mtu: Option<u32>,
}

impl From<NetworkFlags> for NetworkOptions {
    fn from(flags: NetworkFlags) -> Self {
        let shared = RequestedSettings {
            range: flags.network_range,
            block_prefix: flags.network_block_prefix,
            max_machines: flags.network_max_machines,
            port: flags.network_port,
        };
        Self { enabled: flags.network.then_some(true), shared, mtu: flags.network_mtu }
    }
}
