//! The flags of `fleet up`.

use std::path::PathBuf;

use corediscover_base::names::Datacenter;
use corediscover_fleet::commands::machines::{MachineOptions, parse_duration};
use corediscover_fleet::commands::up::{self, Consent, Options};
use corediscover_fleet::model::addresses::AddressChoice;
use corediscover_fleet::model::formation::RequestedSettings;
use corediscover_provision::model::network::NetworkOptions;
use corediscover_provision::model::spec::{DnsPort, Domain, Servers};

use crate::cli::acme_flags::ClusterAcmeFlags;
use crate::cli::spec_network::NetworkFlags;
use crate::cli::wan_args::WanArgs;
use crate::cli::{Output, spec_key};

/// Arguments of `up`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Machines as [user@]host[:port]; the first ones become servers. With the --cluster of an existing cluster, they are
    /// added to it [default: the remembered machines].
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "HOST")]
    pub(super) hosts: Vec<String>,
    /// Number of servers that form the cluster [default: 3, or 1 if there are fewer than three machines].
    #[arg(long, value_name = "N")]
    servers: Option<Servers>,
    /// corediscover binary to install on all machines of its architecture, including existing members; repeat
    /// it for each architecture. By default this binary is installed, but existing members keep their own if
    /// theirs is newer or if a machine is being added.
    #[arg(long, value_name = "FILE")]
    binary: Vec<PathBuf>,
    /// Name of the datacenter [default: that of the existing cluster, or dc1].
    #[arg(long, value_name = "NAME")]
    datacenter: Option<Datacenter>,
    /// DNS domain to serve [default: that of the existing cluster, or consul].
    #[arg(long, value_name = "DOMAIN")]
    domain: Option<Domain>,
    /// DNS port of the new machines [default: 53 with SELinux or systemd before 246, else that of the existing cluster,
    /// or 8600].
    #[arg(long, value_name = "PORT")]
    dns_port: Option<DnsPort>,
    /// Prepare the machines for `corediscover deploy`. This means --secure, --scheduler, --network and a proxy that
    /// serves only the ports and routes that services request.
    #[arg(long, conflicts_with_all = ["no_encrypt", "no_network"])]
    apps: bool,
    /// Install Docker, systemd-resolved, HAProxy and the network's tools where they are missing, from the repositories of
    /// Debian or Ubuntu [default: ask on a terminal].
    #[arg(long)]
    install_packages: bool,
    /// Where ufw is active, let the machines reach each other, containers the resolver, and everyone the proxy [default: ask
    /// on a terminal].
    #[arg(long)]
    open_ports: bool,
    /// Network in which the new machines reach each other, or one machine's address; may be repeated [default: the first
    /// address that passes a test].
    #[arg(long, value_name = "CIDR|HOST=IP")]
    advertise: Vec<AddressChoice>,
    /// Run HAProxy on every machine, so that `http://SERVICE.DOMAIN/` reaches the service from any of them.
    /// This makes every service public unless it has the tag `no-proxy`. Machines that are added later get the
    /// proxy without this flag.
    #[arg(long)]
    proxy: bool,
    /// Encrypt a new cluster's traffic with a generated key, which is copied over SSH (the default).
    #[arg(long, conflicts_with = "no_encrypt")]
    encrypt: bool,
    /// Do not encrypt a new cluster: anyone who can reach its ports can change everything.
    #[arg(long)]
    no_encrypt: bool,
    /// File on this machine with the key for a new cluster, such as the key of another datacenter [default: a
    /// generated key].
    #[arg(long, value_name = "FILE", conflicts_with = "no_encrypt")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    wan: WanArgs,
    /// Secure a new cluster: without an ACL token, programs can only look up services and nodes. Machines that are
    /// added later are secured without this flag.
    #[arg(long, conflicts_with = "no_encrypt")]
    secure: bool,
    /// Keep units running when machines fail. Units are then signed with your SSH key. Machines that are added
    /// later get the scheduler without this flag.
    #[arg(long)]
    scheduler: bool,
    #[command(flatten)]
    network: NetworkFlags,
    /// Remove the container network from these machines; refused while containers are attached to it. Without this
    /// flag, members keep the network, and machines that are added get it.
    #[arg(long, conflicts_with = "NetworkFlags")]
    no_network: bool,
    #[command(flatten)]
    acme: ClusterAcmeFlags,
    /// Rebuild a lost cluster on blank machines from this snapshot, with its KV entries, tokens, certificates and
    /// applications.
    #[arg(long, value_name = "FILE")]
    pub(super) restore: Option<PathBuf>,
    /// Private SSH or age key that decrypts an uploaded snapshot; may be repeated [default: your SSH keys].
    #[arg(long, value_name = "FILE", requires = "restore")]
    decrypt_with: Vec<PathBuf>,
    /// Do not save a snapshot on this computer before the members' binary is replaced.
    #[arg(long)]
    no_snapshot: bool,
    /// How long to wait for the cluster to form.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
}

pub(super) fn run(machines: &MachineOptions, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let wait = parse_duration("--wait", &args.wait, "invalid value of --wait")?;
    let key = args.key_file.as_deref().map(spec_key::read_given).transpose()?;
    let settings = RequestedSettings {
        servers: args.servers,
        datacenter: args.datacenter,
        domain: args.domain,
        dns_port: args.dns_port,
    };
    let mut network = NetworkOptions::from(args.network);
    if args.no_network {
        network.enabled = Some(false);
    } else if args.apps {
        network.enabled = Some(true);
    }
    let consent = |has_flag| if has_flag { Consent::Given } else { Consent::Ask };
    let options = Options {
        hosts: args.hosts,
        settings,
        binary: args.binary,
        proxy: args.proxy || args.apps,
        apps: args.apps,
        advertise: args.advertise,
        install_packages: consent(args.install_packages),
        open_ports: consent(args.open_ports),
        encrypt: args.encrypt,
        no_encrypt: args.no_encrypt,
        key,
        wan: args.wan.into(),
        secure: args.secure || args.apps,
        scheduler: args.scheduler || args.apps,
        network,
        acme: args.acme.into_change()?,
        restore: args.restore,
        decrypt_with: args.decrypt_with,
        restore_volumes: corediscover_apps::operations::backups::restore_lost,
        no_snapshot: args.no_snapshot,
        wait,
    };
    up::run(machines, options, output)
}
