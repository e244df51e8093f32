//! `corediscover tls`: creates a CA and certificates for agents and their clients, like `consul tls`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use corediscover_host::files::{MODE_PRIVATE, MODE_PUBLIC, write_atomic};
use corediscover_host::tls::{Authority, CertificateRequest, Issued, new_authority};

use super::{EXIT_FAILED, EXIT_SUCCESS, Output};

/// Placeholder for the domain in the default names of the CA files.
const DOMAIN_MARK: &str = "#DOMAIN#";
/// Maximum number of certificates of one kind in a directory, as in Consul.
const NUMBERS_MAX: usize = 10_000;
/// Maximum validity of a certificate, in days.
const DAYS_MAX: i64 = 36_500;
/// Warning printed with every server certificate.
const SERVER_NOTE: &str = "==> WARNING: anyone with a server's private key can become a server and read and \
                           change everything. Copy the key to that server only.";

/// Arguments of `tls`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: TlsCommand,
}

#[derive(clap::Subcommand)]
enum TlsCommand {
    /// Manage the certificate authority (CA) that signs the cluster's certificates.
    #[command(subcommand)]
    Ca(Ca),
    /// Manage certificates signed by the CA.
    #[command(subcommand)]
    Cert(Cert),
}

#[derive(clap::Subcommand)]
enum Ca {
    /// Create a CA. All machines need its certificate; none needs its private key.
    Create(CaArgs),
}

#[derive(clap::Subcommand)]
enum Cert {
    /// Create a certificate and its private key in the current directory.
    Create(CertArgs),
}

#[derive(clap::Args)]
struct CaArgs {
    /// Number of days for which the CA is valid.
    #[arg(long, default_value_t = 1825, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
    days: u32,
    /// The cluster's domain, also used as the prefix of the file names.
    #[arg(long, default_value = "consul")]
    domain: String,
    /// Common name of the CA.
    #[arg(long, default_value = "Consul Agent CA", value_name = "NAME")]
    common_name: String,
    /// Restrict the CA to names in the domain and localhost. This cannot be changed later.
    #[arg(long)]
    name_constraint: bool,
    /// With --name-constraint, an additional permitted domain, such as that of the web UI; may be repeated.
    #[arg(long, value_name = "DOMAIN", requires = "name_constraint")]
    additional_name_constraint: Vec<String>,
}

#[derive(clap::Args)]
struct CertArgs {
    /// Create a server certificate.
    #[arg(long)]
    server: bool,
    /// Create a certificate for a client agent.
    #[arg(long)]
    client: bool,
    /// Create a certificate for command-line clients.
    #[arg(long)]
    cli: bool,
    /// CA certificate file.
    #[arg(long, default_value = "#DOMAIN#-agent-ca.pem", value_name = "FILE")]
    ca: String,
    /// CA private key file.
    #[arg(long, default_value = "#DOMAIN#-agent-ca-key.pem", value_name = "FILE")]
    key: String,
    /// Number of days for which the certificate is valid.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
    days: u32,
    /// Name of the datacenter.
    #[arg(long, default_value = "dc1", value_name = "NAME")]
    dc: String,
    /// The cluster's domain.
    #[arg(long, default_value = "consul")]
    domain: String,
    /// With --server, a node name for which the certificate is also valid.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// DNS name to include in addition to localhost; may be repeated.
    #[arg(long, value_name = "NAME")]
    additional_dnsname: Vec<String>,
    /// IP address to include in addition to 127.0.0.1; may be repeated.
    #[arg(long, value_name = "ADDRESS")]
    additional_ipaddress: Vec<IpAddr>,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        TlsCommand::Ca(Ca::Create(args)) => create_authority(&args, output),
        TlsCommand::Cert(Cert::Create(args)) => create_certificate(&args, output),
    }
}

fn create_authority(args: &CaArgs, output: &mut Output) -> anyhow::Result<u8> {
    let files = [format!("{}-agent-ca.pem", args.domain), format!("{}-agent-ca-key.pem", args.domain)];
    // Never overwrite a CA: machines may already trust it, and without its key it could sign nothing more.
    if let Some(there) = files.iter().find(|file| Path::new(file).exists()) {
        output.note(&format!("{there} already exists."));
        return Ok(EXIT_FAILED);
    }
    let mut domains = Vec::new();
    if args.name_constraint {
        domains.clone_from(&args.additional_name_constraint);
        domains.extend([args.domain.clone(), "localhost".to_owned()]);
    }
    save(&new_authority(&args.common_name, args.days, &domains)?, &files, output)
}

fn create_certificate(args: &CertArgs, output: &mut Output) -> anyhow::Result<u8> {
    let kind = match (args.server, args.client, args.cli) {
        (true, false, false) => "server",
        (false, true, false) => "client",
        (false, false, true) => "cli",
        _ => return Ok(output.refuse("Please provide either -server, -client, or -cli")),
    };
    if args.node.is_some() && !args.server {
        return Ok(output.refuse("-node requires -server"));
    }
    let CertArgs { dc, domain, .. } = args;
    let mut free = (0..NUMBERS_MAX).map(|number| {
        let name = format!("{dc}-{kind}-{domain}-{number}");
        [format!("{name}.pem"), format!("{name}-key.pem")]
    });
    let Some(files) = free.find(|files| files.iter().all(|file| !Path::new(file).exists())) else {
        output.note("Could not find a filename that doesn't already exist");
        return Ok(EXIT_FAILED);
    };
    let [authority, key] = [&args.ca, &args.key].map(|file| file.replace(DOMAIN_MARK, domain));
    if args.server {
        output.note(SERVER_NOTE);
    }
    output.note(&format!("==> Using {authority} and {key}"));
    let issued = Authority::read(Path::new(&authority), Path::new(&key))?.sign(&wanted(args, kind))?;
    save(&issued, &files, output)
}

/// Builds the parameters of a certificate, including the DNS names that peers expect for this `kind`.
fn wanted(args: &CertArgs, kind: &str) -> CertificateRequest {
    let name = format!("{kind}.{}.{}", args.dc, args.domain);
    let mut names = args.additional_dnsname.clone();
    names.extend(args.node.as_ref().map(|node| format!("{node}.{name}")));
    names.extend([name.clone(), "localhost".to_owned()]);
    let mut addresses = args.additional_ipaddress.clone();
    // A CLI client accepts no connections.
    addresses.extend((!args.cli).then_some(IpAddr::V4(Ipv4Addr::LOCALHOST)));
    CertificateRequest { name, names, addresses, days: args.days }
}

fn save(issued: &Issued, files: &[String; 2], output: &mut Output) -> anyhow::Result<u8> {
    let [certificate, key] = files;
    // Write the key first, since it must not be lost.
    write_atomic(Path::new(key), issued.key.as_bytes(), MODE_PRIVATE)?;
    write_atomic(Path::new(certificate), issued.certificate.as_bytes(), MODE_PUBLIC)?;
    output.data(&format!("==> Saved {certificate}\n==> Saved {key}\n"))?;
    Ok(EXIT_SUCCESS)
}
