//! Flags and environment variables that select the agent to connect to, as in Consul.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use clap::builder::{StringValueParser, TypedValueParser as _, ValueParser};
use clap::parser::ValueSource;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::MachineToken;
use corediscover_client::{Address, Client, ClientError, Reply};
use corediscover_host::hint::{HINT_PREFIX, WithHint as _, advise, fault, split_answer};
use corediscover_tunnel::agent::{AgentTunnel, Destination};

use super::arguments::path_or_nothing;
use super::remote::{self, RemoteArgs};
use super::tls_options::TlsArgs;
use super::{Output, Usage, block_on, token};

/// Default address of the agent.
pub(super) const USUAL_ADDRESS: &str = "127.0.0.1:8500";

/// Hint for permission errors.
pub(super) const TOKEN_ADVICE: &str =
    "pass a token that has the required permissions with --token-file or CONSUL_HTTP_TOKEN_FILE";

/// Hint for a request without a token on a secured machine.
const SUDO_ADVICE: &str = "ACLs are enabled: run the command with sudo, or pass a token with --token-file or CONSUL_HTTP_TOKEN_FILE";

/// The permissions that are needed to see the instances of a service.
pub(super) const READ_INSTANCES: &str = "`service:read` and `node:read`";

/// The flags that describe a direct connection to an agent.
const DIRECT_FLAGS: [&str; 6] =
    ["http_addr", "ca_file", "ca_path", "client_cert", "client_key", "tls_server_name"];

/// Whether the running command has `--cluster`. Its errors are explained far from its flags.
static OFFERS_CLUSTER: AtomicBool = AtomicBool::new(false);

/// The connection flags of a command that works on its own machine, such as a daemon.
pub(crate) type LocalConnectionArgs = ConnectionArgs<NoCluster>;

/// The flags with which a command may select a cluster.
pub(crate) trait ClusterFlags: clap::Args {
    fn remote(&self) -> Option<&RemoteArgs>;
}

#[derive(clap::Args, Default)]
pub(crate) struct NoCluster {}

impl ClusterFlags for NoCluster {
    fn remote(&self) -> Option<&RemoteArgs> {
        None
    }
}

impl ClusterFlags for RemoteArgs {
    fn remote(&self) -> Option<&RemoteArgs> {
        Some(self)
    }
}

/// The first of [`DIRECT_FLAGS`] on the command line. clap's own conflicts would also count the variables.
#[derive(Default)]
struct DirectFlag(Option<&'static str>);

impl clap::FromArgMatches for DirectFlag {
    fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(
            DIRECT_FLAGS.into_iter().find(|id| matches.value_source(id) == Some(ValueSource::CommandLine)),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|found| *self = found)
    }
}

impl clap::Args for DirectFlag {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

/// Flags of every command that queries an agent. `Debug` is not derived because they may contain a token.
#[derive(clap::Args, Default)]
pub(crate) struct ConnectionArgs<Cluster: ClusterFlags = RemoteArgs> {
    // This field must be the first, because the others remove their values from clap's matches.
    #[command(flatten)]
    direct: DirectFlag,
    /// Address of the agent: `host:port`, `http://host:port`, `https://host:port` or `unix:///path`.
    #[arg(long, env = "CONSUL_HTTP_ADDR", default_value = USUAL_ADDRESS, value_parser = given_address())]
    pub(super) http_addr: String,
    #[command(flatten)]
    pub(super) tls: TlsArgs,
    /// File that contains the ACL token.
    #[arg(long, env = "CONSUL_HTTP_TOKEN_FILE", value_parser = path_or_nothing())]
    token_file: Option<PathBuf>,
    /// ACL token. Other users of this machine can see command lines, so prefer `CONSUL_HTTP_TOKEN` or
    /// --token-file.
    #[arg(long, env = "CONSUL_HTTP_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Datacenter to query.
    #[arg(long)]
    pub(super) datacenter: Option<String>,
    /// Allow any server to respond, even with stale data.
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    cluster: Cluster,
}

/// Parses the agent's address. As in Consul, an empty value means the default, because a unit file may set
/// the variable to the empty string.
fn given_address() -> ValueParser {
    let read = |text: String| if text.is_empty() { USUAL_ADDRESS.to_owned() } else { text };
    StringValueParser::new().map(read).into()
}

impl ConnectionArgs {
    /// The settings in the environment, for a command without these flags. The arguments take precedence.
    pub(super) fn of_environment(
        address: Option<&str>,
        token_file: Option<PathBuf>,
    ) -> anyhow::Result<LocalConnectionArgs> {
        let matches = <LocalConnectionArgs as clap::Args>::augment_args(clap::Command::new(super::NAME))
            .try_get_matches_from([super::NAME])?;
        let found: LocalConnectionArgs = clap::FromArgMatches::from_arg_matches(&matches)?;
        let http_addr = address.map_or(found.http_addr, str::to_owned);
        Ok(LocalConnectionArgs { http_addr, token_file: token_file.or(found.token_file), ..found })
    }

    /// Makes one of our own commands use the cluster of the environment or, on a computer without an agent, the
    /// remembered one. Consul's commands need a flag for that.
    pub(super) fn imply_cluster(&self) -> anyhow::Result<()> {
        if self.direct.0.is_none() && !self.cluster.has_selection() && remote::is_implied() {
            let tunnel = remote::open(self.cluster.destination(self.given_token()?)?)?;
            Output::standard().note(&format!("note: connected to {} over SSH", tunnel.machine));
        }
        Ok(())
    }

    /// Like [`Self::local_client`], for a command that changes the agent itself, and so must not get an arbitrary one.
    pub(super) fn one_agent_client(&self, command: &str) -> anyhow::Result<Client> {
        self.require_one_machine(command)?;
        self.local_client()
    }

    pub(super) fn require_one_machine(&self, command: &str) -> anyhow::Result<()> {
        if let Some(destination) = self.destination()? {
            let names = destination.machines.names();
            if names.len() > 1 {
                let error = fault(
                    format!(
                        "`{command}` acts on one machine, but several are selected: {}",
                        names.join(", ")
                    ),
                    format!("select one with --machines HOST, or {}", remote::run_there(command)),
                );
                return Err(error.context(Usage("the machine is ambiguous")));
            }
            remote::open(destination)?;
        }
        Ok(())
    }

    /// Like [`Self::local_client`], for a command that describes the agent itself. Names the machine that was chosen.
    pub(super) fn named_agent_client(&self, output: &mut Output) -> anyhow::Result<Client> {
        if let Some(tunnel) = self.tunnel()? {
            output
                .note(&format!("note: this is the agent of {}; --machines selects another", tunnel.machine));
        }
        self.local_client()
    }

    /// Sends a PUT request that changes the agent itself; `what` is the prefix of the error message.
    pub(super) fn order(&self, command: &str, path: &str, what: &str) -> anyhow::Result<()> {
        let client = self.one_agent_client(command)?;
        let response = block_on(async { Ok(client.put(path, &[], "").await.and_then(Reply::accepted)) })?;
        explain(response, what).map(drop)
    }
}

impl<Cluster: ClusterFlags> ConnectionArgs<Cluster> {
    /// The cluster that the flags select, unless its tunnel is open already.
    fn destination(&self) -> anyhow::Result<Option<Destination>> {
        let Some(flags) = self.cluster.remote().filter(|_| remote::tunnel().is_none()) else {
            return Ok(None);
        };
        OFFERS_CLUSTER.store(true, Ordering::Relaxed);
        if !flags.is_selected()? {
            return Ok(None);
        }
        if let Some(id) = self.direct.0 {
            let error = fault(
                format!("--{} cannot be combined with --cluster or --machines", id.replace('_', "-")),
                "remove it to reach the cluster over SSH, or remove the other flag to connect directly",
            );
            return Err(error.context(Usage("the cluster is ambiguous")));
        }
        flags.destination(self.given_token()?).map(Some)
    }

    fn tunnel(&self) -> anyhow::Result<Option<&'static AgentTunnel>> {
        self.destination()?.map(remote::open).transpose()?;
        Ok(remote::tunnel())
    }

    /// A client with the given token, or else with root's machine token.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        match self.tunnel()? {
            Some(tunnel) if tunnel.given_token().is_empty() => self.client_with(tunnel.root_token.clone()),
            Some(_) => self.client_with_given_token(),
            None => token::or_root(self.client_with_given_token()?),
        }
    }

    /// Like [`Self::client`], for a command that cannot be forwarded to another datacenter.
    pub(super) fn local_client(&self) -> anyhow::Result<Client> {
        // The login may prompt for a passphrase, which must happen before a runtime's threads start.
        self.tunnel()?;
        if let Some(name) = &self.datacenter
            && block_on(async { Ok(self.client()?.other_datacenters().await) })?.contains(name)
        {
            return Err(fault(
                "this command works only in the agent's own datacenter",
                format!("omit --datacenter, or run the command on a machine of {name}"),
            ));
        }
        self.client()
    }

    /// A client with the given token, or else with the machine token of a unit.
    pub(super) fn unit_client(&self, unit: MachineToken) -> anyhow::Result<Client> {
        token::or_unit(self.client_with_given_token()?, unit)
    }

    pub(super) fn client_with_given_token(&self) -> anyhow::Result<Client> {
        // The file may be a pipe, which can be read only once.
        let token =
            self.tunnel()?.map_or_else(|| self.given_token(), |tunnel| Ok(tunnel.given_token().clone()))?;
        Ok(self.client_with(token)?.with_token_file(self.token_file()))
    }

    fn token_file(&self) -> Option<&Path> {
        self.token_file.as_deref().filter(|file| !token::flag_overrides(file, self.token.as_deref()))
    }

    fn given_token(&self) -> anyhow::Result<Secret> {
        token::read(self.token_file(), self.token.as_deref())
    }

    /// A client that sends `token`, whatever the flags and the environment specify.
    pub(super) fn client_with(&self, token: Secret) -> anyhow::Result<Client> {
        let client = if let Some(tunnel) = self.tunnel()? {
            tunnel.client(token)?
        } else {
            let address: Address = self.http_addr.parse().hint("for example `--http-addr 127.0.0.1:8500`")?;
            self.tls.client(address, token)?
        };
        Ok(client.with_datacenter(self.datacenter.as_deref()))
    }

    /// Returns the query parameters common to all reads.
    pub(super) fn query(&self) -> Vec<(&str, &str)> {
        let mut query = Vec::new();
        if let Some(datacenter) = &self.datacenter {
            query.push(("dc", datacenter.as_str()));
        }
        if self.stale {
            query.push(("stale", ""));
        }
        query
    }
}

/// Returns the response if the request succeeded. If the agent rejected it, prints the error prefixed with
/// `what`, exactly as Consul does, and returns `None`.
pub(super) fn accepted(
    response: Result<Reply, ClientError>,
    what: &str,
    output: &mut Output,
) -> anyhow::Result<Option<Reply>> {
    match response.and_then(Reply::accepted) {
        Err(ClientError::Status { code, body }) => {
            let (text, advice) = refusal(what, code, &body);
            output.note(&text);
            if let Some(advice) = advice {
                output.note(&format!("{HINT_PREFIX}{advice}"));
            }
            Ok(None)
        }
        response => explain(response, what).map(Some),
    }
}

/// Prints a hint if ACLs may have filtered what `client` has read. `needed` names the permissions for a full result.
pub(super) fn note_filtering(client: &Client, needed: &str, output: &mut Output) {
    if client.may_be_filtered() {
        let sudo = if token::needs_sudo() { ", or use sudo" } else { "" };
        output.note(&format!(
            "{HINT_PREFIX}this result may be incomplete because of ACLs: pass a token that has {needed} with \
             --token-file or CONSUL_HTTP_TOKEN_FILE{sudo}"
        ));
    }
}

/// Returns a hint if the agent rejected a request because of its token or its datacenter.
fn advice_for(code: u16, body: &str) -> Option<&'static str> {
    match code {
        500 if body.contains("No path to datacenter") => {
            Some("`corediscover catalog datacenters` lists the names")
        }
        500 if body.contains("Remote DC has no server") => {
            Some("`corediscover operator federation` shows the cause")
        }
        403 if body.contains("token is local to") => Some(
            "pass a token that the other datacenter accepts with --token-file, such as a global token of the primary",
        ),
        403 if body.contains("lacks permission") => Some(TOKEN_ADVICE),
        403 if body.contains("ACL system must be bootstrapped") => Some(
            "this cluster has no management token yet; create one with `corediscover acl bootstrap`, or set \
             `acl.tokens.initial_management` on the servers and restart them",
        ),
        403 if body.contains("ACL not found") => Some(
            "the token was deleted, has expired, or is not a SecretID of this cluster; pass another token with \
             --token-file or CONSUL_HTTP_TOKEN_FILE",
        ),
        _ => None,
    }
}

/// Formats an error response as one line in Consul's format, which scripts search for, plus an optional hint.
fn refusal<'a>(what: &str, code: u16, body: &'a str) -> (String, Option<&'a str>) {
    let (body, advice) = split_answer(body);
    let sudo =
        (code == 403 && body.contains("anonymous token") && token::needs_sudo()).then_some(SUDO_ADVICE);
    let advice = sudo.or(advice).or_else(|| advice_for(code, body));
    let error = ClientError::Status { code, body: body.to_owned() };
    (format!("{what}: {error}"), advice)
}

/// Prefixes an error with `what`, and adds a hint for permission, TLS and connection failures.
pub(super) fn explain<T>(result: Result<T, ClientError>, what: &str) -> anyhow::Result<T> {
    result.map_err(|error| explain_error(error, what))
}

/// Like [`explain`], for a request that is known to have failed.
pub(super) fn explain_error(error: ClientError, what: &str) -> anyhow::Error {
    let (unreachable, about_tls) = (error.is_unreachable(), error.is_about_tls());
    if let ClientError::Status { code, body } = &error {
        let (text, advice) = refusal(what, *code, body);
        let error = anyhow::Error::msg(text);
        return match advice {
            Some(advice) => advise(error, advice),
            None => error,
        };
    }
    let error = anyhow::Error::new(error).context(what.to_owned());
    if about_tls {
        return advise(
            error,
            "pass the CA that signed the agent's certificate with --ca-file or CONSUL_CACERT. If the agent \
                 requires client certificates, add --client-cert and --client-key (in `fleet`, --cert-file and \
                 --key-file). To skip verification, set CONSUL_HTTP_SSL_VERIFY=false",
        );
    }
    if unreachable && remote::tunnel().is_some() {
        return advise(error, "`corediscover fleet doctor` checks the machines");
    }
    if unreachable {
        let advice = "start this machine's agent (`systemctl start corediscover-agent`, or `corediscover agent --dev` \
                for a trial), or set the address of another agent with --http-addr or CONSUL_HTTP_ADDR";
        let has_flags = OFFERS_CLUSTER.load(Ordering::Relaxed);
        return advise(
            error,
            if has_flags { format!("{advice}; {}", remote::advice()) } else { advice.to_owned() },
        );
    }
    error
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use corediscover_client::Address;

    use super::{ConnectionArgs, refusal};

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        connection: ConnectionArgs,
    }

    #[test]
    fn hint_before_the_acl_bootstrap_does_not_blame_the_token() {
        let body = corediscover_agent_core::acl::Denied::NotBootstrapped.to_string();
        let (_, advice) = refusal("Error", 403, &body);
        assert!(advice.unwrap().contains("`corediscover acl bootstrap`"), "{advice:?}");
    }

    #[test]
    fn empty_address_defaults_to_the_local_agent() {
        let line = Line::try_parse_from(["info", "--http-addr=", "--token-file="]).unwrap();
        assert_eq!(*line.connection.client().unwrap().address(), Address::default());
    }
}
