//! The options for federation that the provisioning commands and `fleet up` share.

use corediscover_base::address::AddressSource;
use corediscover_base::names::Datacenter;
use corediscover_provision::model::wan::{Wan, WanPeer};

#[derive(clap::Args, Clone)]
pub(super) struct WanArgs {
    /// Federate with the datacenters of these servers, on port 8302/tcp; may be repeated. Every datacenter needs
    /// this flag, its own name and the same cluster key.
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',')]
    retry_join_wan: Vec<WanPeer>,
    /// The address that a machine advertises to other datacenters: `private`, `public`, `auto`, `interface:NAME`
    /// or a template [default: its address within the cluster].
    #[arg(long, value_name = "SOURCE")]
    advertise_wan: Option<AddressSource>,
    /// Return the WAN addresses of nodes in other datacenters through DNS and HTTP.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    translate_wan_addrs: Option<bool>,
    /// Datacenter that owns the ACL policies, roles and global tokens.
    #[arg(long, value_name = "NAME")]
    primary_datacenter: Option<Datacenter>,
}

impl From<WanArgs> for Wan {
    fn from(args: WanArgs) -> Self {
        Self {
            join: args.retry_join_wan,
            advertise: args.advertise_wan,
            translate: args.translate_wan_addrs,
            primary: args.primary_datacenter,
        }
    }
}
