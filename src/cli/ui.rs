//! `corediscover ui`: opens a cluster's web interface on the workstation, through SSH and logged in.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use corediscover_base::duration;
use corediscover_client::{Client, Reply};
use corediscover_host::hint::{WithHint as _, causes, fault};
use corediscover_host::signals::ForwardedSignals;
use corediscover_tunnel::agent::AgentTunnel;
use corediscover_tunnel::ui::{Access, Server};
use corediscover_tunnel::{LocalPort, Users};
use rustix::process::Signal;

use super::arguments::path_or_nothing;
use super::connection::explain;
use super::remote::{self, RemoteArgs};
use super::ui_token::{self, CreatedToken, TokenArgs};
use super::{EXIT_SUCCESS, Output, block_on, token};

const CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `ui`.
#[derive(clap::Args)]
#[command(mut_arg("ttl", |ttl| ttl.default_value("8h").help("How long the session lasts, from 1m to 24h")))]
pub(crate) struct Args {
    #[command(flatten)]
    session: TokenArgs,
    /// Port on 127.0.0.1 [default: a free one].
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
    /// Only print the link.
    #[arg(long)]
    no_browser: bool,
    /// File that contains an ACL token that may create tokens. A cluster in secure mode needs none.
    #[arg(long, value_name = "FILE", env = "CONSUL_HTTP_TOKEN_FILE", value_parser = path_or_nothing())]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(crate) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let port = LocalPort::bind(args.port, Users::Own)
        .map_err(|error| anyhow::Error::new(error).context(format!("cannot listen on port {}", args.port)))
        .hint("choose another --port, or omit it to get a free one")?;
    let given = token::of_file(args.token_file.as_deref())?;
    let agent = remote::open(args.remote.destination(given.clone())?)?;
    let own_token = if given.is_empty() { agent.root_token.clone() } else { given };
    let client = agent.client(own_token.clone())?;
    block_on(async {
        check_page(&client, agent).await?;
        // From here on, a signal must not end the process before the token is revoked.
        let mut signals = ForwardedSignals::catch(&[Signal::INT, Signal::TERM, Signal::HUP])?;
        let deadline = SystemTime::now() + args.session.ttl;
        let (token, created) = match ui_token::create(&client, &args.session, &[]).await? {
            // The interface is needed most while the cluster has no leader, and so cannot create a token.
            Err(error) if error.code().is_some_and(|code| code >= 500) && !args.session.read_only => {
                output
                    .note(&format!("warning: the session has no token of its own, and uses yours: {error}"));
                (own_token, None)
            }
            result => {
                let created = explain(result, "cannot create the session's token")?;
                (created.as_ref().map_or_default(|token| token.secret.clone()), created)
            }
        };
        let server = Server::new(port, agent, Access { token, is_read_only: args.session.read_only });
        let result = tokio::select! {
            error = serve(server, args, agent, output) => Err(error),
            _ = signals.next() => Ok(EXIT_SUCCESS),
            () = until(deadline) => {
                output.note("note: the session has expired; --ttl sets its duration");
                Ok(EXIT_SUCCESS)
            }
        };
        let Some(created) = created else { return result };
        let revoked = tokio::select! {
            revoked = revoke(&client, &created) => revoked,
            _ = signals.next() => Err(anyhow::anyhow!("the command was interrupted")),
        };
        revoked.map_err(|error| {
            fault(
                format!("the session's token stays valid until it expires: {}", causes(&error)),
                format!("`corediscover acl token delete --accessor-id {}` revokes it", created.accessor),
            )
        })?;
        result
    })
}

async fn check_page(client: &Client, agent: &AgentTunnel) -> anyhow::Result<()> {
    match client.get("/ui/", &[]).await.and_then(Reply::accepted) {
        Err(error) if error.code() == Some(404) => Err(fault(
            format!("the agent of {} does not serve the web interface", agent.machine),
            "start that agent with --ui, or select another machine with --machines",
        )),
        result => explain(result, "cannot load the web interface").map(drop),
    }
}

/// Returns only after a failure.
async fn serve(server: Server, args: &Args, agent: &AgentTunnel, output: &mut Output) -> anyhow::Error {
    if let Err(error) = output.data(&format!("{}\n", server.new_link())) {
        return error;
    }
    let access = if args.session.read_only { "read" } else { "read and change" };
    output.note(&format!(
        "note: this link lets one browser {access} everything through {} for {}; press Ctrl-C to log out",
        agent.machine,
        duration::format(args.session.ttl)
    ));
    if !args.no_browser {
        open_browser(server.new_link());
    }
    let Err(error) = server.run(|text| Output::standard().note(&text)).await;
    error
}

/// The program may run as long as the browser does, so a thread waits for it.
fn open_browser(link: String) {
    let browser = std::env::var("BROWSER").ok().filter(|program| !program.is_empty());
    let browser = browser.unwrap_or_else(|| "xdg-open".to_owned());
    std::thread::spawn(move || {
        let mut command = Command::new(&browser);
        command.arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // In its own process group, the browser survives Ctrl-C.
        let problem = match command.process_group(0).status() {
            Ok(status) if status.success() => return,
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        Output::standard()
            .note(&format!("note: open the link yourself, because {browser} failed: {problem}"));
    });
}

/// Polls the wall clock, because timers stand still while a laptop sleeps.
async fn until(deadline: SystemTime) {
    while SystemTime::now() < deadline {
        tokio::time::sleep(CLOCK_INTERVAL).await;
    }
}

async fn revoke(client: &Client, token: &CreatedToken) -> anyhow::Result<()> {
    let reply = client.delete(&format!("/v1/acl/token/{}", token.accessor), &[]).await?;
    // The token has expired, or the operator has deleted it.
    if reply.status != 404 {
        reply.accepted()?;
    }
    Ok(())
}
