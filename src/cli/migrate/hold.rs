//! `migrate --hold`, and the warnings about what a machine loses when it moves.

use corediscover_host::hint::causes;
use corediscover_migrate::model::{HOLD_MAX, Side};
use corediscover_migrate::{Cluster, Migration};

use super::{dns, report};
use crate::cli::table::visible;
use crate::cli::{EXIT_SUCCESS, Output};

pub(super) async fn run(migration: &Migration, machine: &str, output: &mut Output) -> anyhow::Result<u8> {
    let destination = corediscover_migrate::hold(&migration.consul, &migration.ours, machine).await?;
    let leaves_consul = matches!(destination, Side::New);
    let source = if leaves_consul { &migration.consul } else { &migration.ours };
    let has_no_sessions = check_sessions(source, machine, output).await;
    let has_dns = dns::check(&migration.ours, output).await;
    let has_datacenters = !leaves_consul || check_datacenters(migration, output).await;
    let when = match (has_no_sessions, has_dns, has_datacenters) {
        (false, _, _) => "only after you have stopped all instances of the programs that use locks",
        (true, false, false) => "once DNS and federation work, or now if it needs neither",
        (true, false, true) => "once DNS works, or now if it needs no DNS",
        (true, true, false) => "once federation works, or now if it needs no other datacenter",
        (true, true, true) => "now",
    };
    let minutes = HOLD_MAX.as_secs() / 60;
    output.data(&format!(
        "Holding the services of {machine} for up to {minutes} minutes. Move it to {destination} {when}.\n"
    ))?;
    Ok(EXIT_SUCCESS)
}

/// Returns whether the machine is known to have no sessions, and prints a warning otherwise. A failed request is only a
/// warning, because the hold is already in effect.
async fn check_sessions(source: &Cluster, machine: &str, output: &mut Output) -> bool {
    const RISK: &str = "Locks are not copied, so each cluster could have its own holder; see \"Programs that hold \
        locks\" in docs/migrate.md";
    let warning = match source.sessions_of(machine).await {
        Ok(sessions) if sessions.is_empty() => return true,
        Ok(sessions) => {
            let heading = format!(
                "programs on {machine} hold or wait for locks in {}. {RISK}. Their sessions are:",
                source.side
            );
            report::list(&heading, sessions.iter().map(String::as_str), report::NAMES_MAX)
        }
        Err(error) => format!("programs on {machine} may hold locks: {}. {RISK}", visible(&causes(&error))),
    };
    output.note(&format!("warning: {}", warning.trim_end()));
    false
}

/// Returns whether the new cluster is federated with all of Consul's datacenters, and prints a warning otherwise.
pub(super) async fn check_datacenters(migration: &Migration, output: &mut Output) -> bool {
    let warning = match migration.missing_datacenters().await {
        Ok(names) if names.is_empty() => return true,
        Ok(names) => format!(
            "Consul is federated with {}, and the new cluster is not. On a machine that has moved, the DNS names of \
             those datacenters get NXDOMAIN, and requests and failovers to them fail. They also lose this datacenter \
             when its last Consul server moves. See \"Migrating several datacenters\" in docs/migrate.md",
            names.join(", ")
        ),
        Err(error) => causes(&error),
    };
    output.note(&format!("warning: {}", visible(&warning)));
    false
}
