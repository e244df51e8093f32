//! Options shared by all provisioning commands. They are named after the spec file's settings, and are merged
//! with that file into a [`Spec`].

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_base::address::AddressSource;
use corediscover_base::names::Datacenter;
use corediscover_catalog::network::PORT_DEFAULT;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_host::files::{self, MODE_PUBLIC};
use corediscover_host::hint::{WithHint as _, advise, fault};
use corediscover_provision::model::Spec;
use corediscover_provision::model::binary::Binary;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::endpoint::{Endpoint, MachineFile, TlsFiles};
use corediscover_provision::model::etcd::{Etcd, Peer};
use corediscover_provision::model::explain::explain;
use corediscover_provision::model::format::{Format, OutputFile};
use corediscover_provision::model::network::{INSECURE_WARNING, NetworkOptions};
use corediscover_provision::model::render::RenderError;
use corediscover_provision::model::spec::{DnsPort, Domain, NodeSource, Servers};
use corediscover_provision::model::system::Systemd;
use corediscover_provision::model::wan::FIREWALL_HINT;
use corediscover_provision::model::{SpecError, spec_file};

use super::acme_flags::AcmeFlags;
use super::spec_key::KeySource;
use super::spec_network::NetworkFlags;
use super::wan_args::WanArgs;
use super::{EXIT_SUCCESS, Output, Usage};

/// The settings that all machines of a cluster share, and options for the output.
#[derive(clap::Args)]
pub(super) struct SpecArgs {
    /// Number of servers; the first machines to start become servers [default: 3].
    #[arg(long, value_name = "N")]
    servers: Option<Servers>,
    /// URLs of an existing etcd [default: an etcd on each machine, at 127.0.0.1:2379].
    #[arg(long, value_name = "URL,…", value_delimiter = ',')]
    etcd: Vec<Endpoint>,
    /// CA certificate that signed etcd's certificate (PEM), as a path on each machine; required for https.
    #[arg(long, value_name = "PATH")]
    etcd_ca: Option<MachineFile>,
    /// Client certificate for etcd (PEM), as a path on each machine.
    #[arg(long, value_name = "PATH")]
    etcd_cert: Option<MachineFile>,
    /// Private key of the client certificate (PEM), as a path on each machine.
    #[arg(long, value_name = "PATH")]
    etcd_key: Option<MachineFile>,
    /// File with `USER:PASSWORD` for etcd, as a path on each machine. Only root needs to read it, because the
    /// unit copies it for the agent.
    #[arg(long, value_name = "PATH")]
    etcd_user_file: Option<MachineFile>,
    /// Addresses of machines to join by gossip, without etcd. The first N of them (see --servers) become
    /// servers; all other machines are clients.
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',', conflicts_with = "etcd")]
    join: Vec<Peer>,
    /// File with the cluster key from `keygen`, as a path on each machine. Only root needs to read it,
    /// because the unit copies it for the agent. Clusters that bootstrap through etcd get a key
    /// automatically.
    #[arg(long, value_name = "PATH")]
    encrypt_file: Option<MachineFile>,
    /// Require a cluster key, and an ACL token for everything but DNS and reading services and nodes. Root and
    /// the units get their tokens automatically.
    #[arg(long)]
    secure: bool,
    /// File on this machine with the cluster key for --secure or --retry-join-wan [default for --secure alone:
    /// corediscover.key beside the spec file or in the current directory, which is created if it is missing].
    #[arg(long, value_name = "FILE", conflicts_with_all = ["encrypt_file", "print_spec"])]
    key_file: Option<PathBuf>,
    /// Run HAProxy on every machine, so that `http://SERVICE.DOMAIN/` reaches the service from any of them.
    #[arg(long)]
    proxy: bool,
    /// Keep the units of `corediscover fleet` running when machines fail; needs --signer.
    #[arg(long)]
    scheduler: bool,
    /// Public SSH key that may sign the scheduler's units, or its file on this machine; may be repeated.
    #[arg(long, value_name = "FILE|KEY", value_parser = super::scheduler::parse_signer)]
    signer: Vec<Signer>,
    /// How machines get the binary: `url=URL,sha512=DIGEST`, `image=NAME` or `path=/PATH`
    /// [default: path=/opt/bin/corediscover, for Fedora CoreOS path=/usr/local/bin/corediscover, for compose
    /// image=corediscover:latest]. For several architectures, repeat the flag as
    /// `arch=ARCH,url=URL,sha512=DIGEST`, where ARCH is `x86_64` or `aarch64`.
    #[arg(long, value_name = "HOW")]
    binary: Vec<Binary>,
    /// Name of the datacenter [default: dc1].
    #[arg(long, value_name = "NAME")]
    datacenter: Option<Datacenter>,
    /// DNS domain to serve [default: consul].
    #[arg(long, value_name = "DOMAIN")]
    domain: Option<Domain>,
    /// The address that a machine advertises: `private` or `public` from /etc/environment or the cloud's metadata,
    /// `auto` (private, else the address on the default route's interface), `interface:NAME`, or a template such as
    /// `{{ GetInterfaceIP "eth1" }}` [default: private for cloud-config and vagrant, else auto].
    #[arg(long, value_name = "SOURCE")]
    advertise: Option<AddressSource>,
    /// Source of the node names: `hostname`, or `machine-id` if several machines have the same host name [default:
    /// hostname].
    #[arg(long, value_name = "SOURCE")]
    node: Option<NodeSource>,
    /// DNS port of the agent [default: 53 for cloud-config, Fedora CoreOS and systemd before 246, else 8600].
    #[arg(long, value_name = "PORT")]
    dns_port: Option<DnsPort>,
    /// Addresses that HTTP and DNS listen on; use 127.0.0.1,172.17.0.1 to also serve Docker containers
    /// [default: loopback].
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',')]
    client: Vec<IpAddr>,
    /// Oldest systemd version on the machines, 219 or later. Below 239, the units use only options that all
    /// versions support; below 246, DNS uses port 53 [default: 219 for cloud-config and fleet, else 246].
    #[arg(long, value_name = "VERSION")]
    oldest_systemd: Option<Systemd>,
    #[command(flatten)]
    wan: WanArgs,
    #[command(flatten)]
    network: NetworkFlags,
    #[command(flatten)]
    acme: AcmeFlags,
    /// Read these settings from a file in the format of --print-spec; flags take precedence.
    #[arg(long, value_name = "FILE")]
    spec_file: Option<PathBuf>,
    /// Print the resulting settings as a commented spec file instead of the normal output.
    #[arg(long, conflicts_with = "explain")]
    print_spec: bool,
    /// Add explanatory comments to the output.
    #[arg(long)]
    explain: bool,
}

/// The outcome of reading a provisioning command's options.
pub(super) enum Request {
    /// `--print-spec` was given and the spec has been printed, so nothing is left to do.
    Done,
    /// The command should generate its output.
    Make(RenderJob),
}

/// A valid spec, and options for its output.
pub(super) struct RenderJob {
    pub(super) spec: Box<Spec>,
    explains: bool,
}

impl SpecArgs {
    /// Merges the shared flags, the command's own settings in `more`, and the spec file. With `--print-spec`,
    /// prints the result.
    pub(super) fn request(self, format: Format, more: Draft, output: &mut Output) -> anyhow::Result<Request> {
        self.request_checked(format, more, output, |_, _| Ok(()))
    }

    /// Like [`Self::request`], but runs the command's own `check` before a key is generated, so that a refused command
    /// leaves no key file.
    pub(super) fn request_checked(
        self,
        format: Format,
        more: Draft,
        output: &mut Output,
        check: impl FnOnce(&RenderJob, &KeySource) -> anyhow::Result<()>,
    ) -> anyhow::Result<Request> {
        let (print_spec, explains) = (self.print_spec, self.explain);
        let key_source = KeySource::new(self.key_file.clone(), self.spec_file.as_deref());
        let spec = self.into_spec(format, more, output).map_err(|error| {
            match error.downcast_ref::<SpecError>() {
                Some(fault) => {
                    let advice = match fault {
                        SpecError::Tls(fault) => fault.advice().to_owned(),
                        _ => format!("see `corediscover {} --help`", format.name()),
                    };
                    advise(error, advice).context(Usage("these options conflict with each other"))
                }
                None => error,
            }
        })?;
        if print_spec {
            output.data(&spec_file::print(&spec, format)?)?;
            return Ok(Request::Done);
        }
        if spec.wan.federates() {
            // The default key file belongs to one cluster, so it would differ between the datacenters.
            if spec.needs_key() && matches!(key_source, KeySource::Default(_)) {
                let error = fault(
                    "all federated datacenters need the same cluster key",
                    "pass it with --key-file FILE, or name its path on the machines with --encrypt-file. `sudo \
                     corediscover keyring --print` prints the key of a running cluster, and `corediscover keygen` a new one",
                );
                return Err(error.context(Usage("--retry-join-wan needs a key")));
            }
            output.note(&format!("note: {FIREWALL_HINT}"));
        }
        note_network(spec.network, spec.secure, output);
        let mut job = RenderJob { spec: Box::new(spec), explains };
        check(&job, &key_source)?;
        if job.spec.needs_key() {
            job.spec.key = Some(key_source.load(format, output)?);
        } else if matches!(key_source, KeySource::Given(_)) {
            let error = fault(
                "the key would not be used",
                "add --secure or --retry-join-wan; with `encrypt_file` or etcd credentials, omit --key-file, because the machines get their key from there",
            );
            return Err(error.context(Usage("--key-file does not apply to these settings")));
        }
        Ok(Request::Make(job))
    }

    fn into_spec(self, format: Format, more: Draft, output: &mut Output) -> anyhow::Result<Spec> {
        let (flags, file) = self.drafts(more, output)?;
        format.check_flags(&flags)?;
        Ok(flags.over(file).into_spec(format)?)
    }

    /// Returns the merged settings and whether `--explain` was given, for `serve-provision`, which generates
    /// several formats. Returns `None` if `--print-spec` was given.
    pub(super) fn into_draft(self, output: &mut Output) -> anyhow::Result<Option<(Draft, bool)>> {
        if self.print_spec {
            return Ok(None);
        }
        let (explains, has_key) = (self.explain, self.key_file.is_some());
        let (flags, file) = self.drafts(Draft::default(), output)?;
        let draft = flags.over(file);
        if draft.wan.federates() && draft.encrypt_file.is_none() {
            let error = fault(
                "federation needs a shared cluster key, which serve-provision would give to anybody who can reach it",
                "put the key into the machines' image and name it with --encrypt-file, or generate the user-data with \
                 `cloud-init --key-file FILE`",
            );
            return Err(error.context(Usage("these settings cannot be served")));
        }
        if has_key || draft.clone().into_spec(Format::CloudInit).is_ok_and(|spec| spec.needs_key()) {
            let error = fault(SpecError::KeyNotServed, "see `corediscover serve-provision --help`");
            return Err(error.context(Usage("these settings cannot be served")));
        }
        note_network(draft.network, draft.secure == Some(true), output);
        Ok(Some((draft, explains)))
    }

    /// Returns two drafts: one from the flags and the command's own settings in `more`, and one from the spec
    /// file.
    fn drafts(self, more: Draft, output: &mut Output) -> anyhow::Result<(Draft, Draft)> {
        let file = match &self.spec_file {
            Some(path) => read_spec_file(path)?,
            None => Draft::default(),
        };
        if let Some(path) = &self.spec_file
            && file == Draft::default()
        {
            output.note(&format!(
                "warning: {} has no settings, so only the flags and the defaults apply. If you redirected the output \
                 to that file, the shell has emptied it",
                path.display()
            ));
        }
        let flags = Draft {
            servers: self.servers,
            etcd: self.etcd,
            etcd_files: TlsFiles { ca: self.etcd_ca, cert: self.etcd_cert, key: self.etcd_key },
            etcd_user: self.etcd_user_file,
            join: self.join,
            encrypt_file: self.encrypt_file,
            secure: self.secure.then_some(true),
            proxy: self.proxy.then_some(true),
            scheduler: self.scheduler.then_some(true),
            signers: self.signer,
            binary: combine(self.binary)?,
            datacenter: self.datacenter,
            domain: self.domain,
            advertise: self.advertise,
            node: self.node,
            dns_port: self.dns_port,
            client: self.client,
            systemd: self.oldest_systemd,
            wan: self.wan.into(),
            network: self.network.into(),
            acme: self.acme.into(),
            ..more
        };
        Ok((flags, file))
    }
}

impl RenderJob {
    /// Adds explanatory comments to generated output if `--explain` was given.
    pub(super) fn text(&self, text: String) -> String {
        if self.explains { explain(&text) } else { text }
    }

    /// Rejects `--explain` for JSON, which has no comments.
    pub(super) fn without_comments(&self) -> anyhow::Result<()> {
        if self.explains {
            let error = fault(
                "JSON has no comments",
                "omit --explain, or use `corediscover butane --explain` for a commented equivalent",
            );
            return Err(error.context(Usage("--explain does not work with JSON")));
        }
        Ok(())
    }

    /// Prints a note to stderr if the generated configuration needs a local etcd that it does not install.
    pub(super) fn note_etcd(&self, output: &mut Output) {
        if matches!(self.spec.etcd, Etcd::Local { .. }) {
            output.note(
                "note: each machine needs an etcd on 127.0.0.1:2379, which the generated configuration does not \
                 install. Use --etcd URL for another etcd, or --join ADDRESS,… to work without etcd",
            );
        }
    }
}

/// Prints the firewall and security advice for the container network.
fn note_network(network: NetworkOptions, is_secure: bool, output: &mut Output) {
    if !network.is_enabled() {
        return;
    }
    let port = network.shared.port.unwrap_or(PORT_DEFAULT);
    output.note(&format!("note: for the container network, allow port {port}/udp between all machines"));
    if !is_secure {
        output.note(INSECURE_WARNING);
    }
}

/// Combines the values of `--binary`.
fn combine(entries: Vec<Binary>) -> anyhow::Result<Option<Binary>> {
    let mut entries = entries.into_iter();
    let combined = entries.next().map(|first| entries.try_fold(first, Binary::and));
    combined.transpose().map_err(|error| {
        fault(error, "pass --binary once, or once for each architecture")
            .context(Usage("the values of --binary conflict with each other"))
    })
}

/// Reads a spec file. Errors include file, line and column.
pub(super) fn read_spec_file(path: &Path) -> anyhow::Result<Draft> {
    let text = files::read_text(path).hint("--print-spec prints a spec file to start from")?;
    spec_file::read(&text)
        .with_context(|| format!("{} is not a spec file", path.display()))
        .hint("--print-spec prints a spec file with an explanation of each setting")
}

/// Runs a command that prints a single document. `more` holds the command's own settings.
pub(super) fn print(
    args: SpecArgs,
    format: Format,
    more: Draft,
    output: &mut Output,
    make: impl FnOnce(&Spec) -> Result<String, RenderError>,
) -> anyhow::Result<u8> {
    if let Request::Make(made) = args.request(format, more, output)? {
        let text = make(&made.spec)?;
        output.data(&made.text(text))?;
        made.note_etcd(output);
    }
    Ok(EXIT_SUCCESS)
}

/// Writes files to a directory, creating it if necessary, and prints their paths.
pub(super) fn write_files(
    dir: &Path,
    made: &RenderJob,
    files: Vec<OutputFile>,
    output: &mut Output,
) -> anyhow::Result<()> {
    for file in files {
        let path = dir.join(&file.path);
        let parent = path.parent().unwrap_or(dir);
        std::fs::create_dir_all(parent)
            .with_context(|| format!("cannot create the directory {}", parent.display()))
            .hint("choose another directory with --out")?;
        files::write_atomic(&path, made.text(file.text).as_bytes(), MODE_PUBLIC)?;
        output.data(&format!("{}\n", path.display()))?;
    }
    Ok(())
}
