//! `app exec` and `app run`.

use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::schedule::application::{RUN_PREFIX, UnitName};
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use corediscover_fleet::commands::session::Session;
use corediscover_host::console::Console;
use corediscover_host::hint::{causes, fault};
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::model::progress::{Progress, progress};
use corediscover_scheduler::operations::interruption::Interruption;
use corediscover_scheduler::operations::sealing::Sealer;

use super::connection::not_connected;
use super::remote::Remote;
use super::ssh::connect;
use super::stored_record::StoredRecord;
use super::submission::{self, Signed};
use super::{Access, refusal};
use crate::model::container::OneOff;
use crate::model::pinning::{self, Member};
use crate::model::plan::Wanted;
use crate::model::running::Running;
use crate::model::snapshot::Snapshot;
use crate::model::stopping::stopped_services;
use crate::model::target::Target;
use crate::model::unit::Settings;

/// The time for a machine to install a unit, which may include a pull.
const INSTALL_WAIT: Duration = Duration::from_mins(10);
/// Docker's client exits with status 0 when it is detached, and we would then remove a container that has not finished.
/// Detaching cannot be turned off, so Ctrl-P Ctrl-Q is replaced by a sequence that nobody types.
const NO_DETACHING: &str = "--detach-keys=ctrl-^,ctrl-@,ctrl-^,ctrl-@,ctrl-^,ctrl-@";

/// Runs a command in a replica's container. Without `index`, it prefers a healthy replica.
pub fn exec(
    access: &Access,
    application: &str,
    service: &str,
    index: Option<u32>,
    command: &OneOff,
    console: &mut dyn Console,
) -> anyhow::Result<u8> {
    let session = connect(access, console)?;
    let remote = Remote::new(&session)?;
    let snapshot = remote.existing(application, &[service.to_owned()])?;
    let overview = &snapshot.overview;
    let replicas = snapshot.replicas(application).map(|(name, _)| name).filter(|name| {
        name.service == service
            && index.is_none_or(|index| name.replica().is_some_and(|(_, number)| number == index))
    });
    let copies = replicas.flat_map(|name| {
        overview.units[&name.unit()].current().map(move |(node, copy)| (name, node, &copy.state))
    });
    let running = copies.filter(|(_, node, state)| state.is_running() && is_online(overview, node));
    let (name, node, _) = running
        .min_by_key(|(name, node, _)| progress(overview, &name.unit(), Some(node), true))
        .ok_or_else(|| {
            let which = index.map_or_default(|index| format!(" with the number {index}"));
            let advice = if stopped_services(application, &snapshot).contains(service) {
                format!("it is stopped; run `corediscover app start {service}`")
            } else {
                format!("see `corediscover app ps`, or start a new container with `corediscover app run {service}`")
            };
            fault(format!("{service} has no running replica{which}"), advice)
        })?;
    let container = name.container();
    let mut words = vec!["docker", "exec", "--interactive"];
    words.extend(command.has_terminal.then_some("--tty"));
    words.extend(command.user.iter().flat_map(|user| ["--user", user]));
    words.extend(command.workdir.iter().flat_map(|directory| ["--workdir", directory]));
    let machine = session.machine(overview, node).ok_or_else(|| not_connected(node))?;
    // The values may be secrets, so they travel in a file that only root can read, and that is unlinked once it is open.
    let file = format!("/run/corediscover-exec-{:016x}", rand::random::<u64>());
    if !command.environment.is_empty() {
        anyhow::ensure!(
            !command.environment.iter().any(|variable| variable.contains('\n')),
            "a value of --env cannot have a line break"
        );
        let write = ["sh", "-c", r#"umask 077 && cat > "$0""#, &file];
        machine
            .run_as_root(&write, command.environment.join("\n").as_bytes())?
            .expect_success("sending the variables")?;
        words.splice(..0, ["sh", "-c", r#"exec 9< "$0" && rm "$0" && exec "$@""#, &file]);
        words.push("--env-file=/dev/fd/9");
    }
    words.extend(["--", &container]);
    words.extend(command.command.iter().map(String::as_str));
    machine.run_interactively(&words, command.has_terminal, &|| false, console)
}

/// The unit that gives a machine the service's files. It is loaded, but never started.
fn one_off_unit(remote: &Remote<'_>, snapshot: &Snapshot, name: UnitName<'_>) -> anyhow::Result<Wanted> {
    let record = StoredRecord::read(remote, name.application)?.record;
    let mut target = Running::of(name.application, snapshot).target(name.application, &record, snapshot);
    // After a failed first deployment, only its revision has the jobs.
    if let Some(last) = record.revisions.last().filter(|_| !target.services.contains_key(name.service)) {
        target = Target::of_revision(name.application, last, snapshot).map_err(refusal)?;
    }
    let service = target
        .services
        .get(name.service)
        .with_context(|| format!("the current revision has no service {}", name.service))?;
    let settings = Settings { login_digest: service.description.login_digest.clone(), ..Settings::default() };
    let unit = SignedUnit {
        name: name.unit(),
        text: settings.apply_to(&service.text.replace("\nGlobal=true\n", "\n")),
        ..SignedUnit::default()
    };
    let mut node = None;
    if service.description.rules.pinned {
        let first = SignedUnit { name: UnitName { instance: "1", ..name }.unit(), ..SignedUnit::default() };
        let groups = pinning::groups([Member { unit: first, description: service.description.clone() }]);
        let advice = "start the service once, so that its data gets a machine";
        node = Some(
            groups[0]
                .recorded_node(snapshot)
                .map_err(refusal)?
                .ok_or_else(|| fault("the service has no machine yet", advice))?,
        );
    }
    Ok(Wanted { unit, node, is_stored: false })
}

/// Runs a command in a new container, which has the service's settings, data and networks.
pub fn run(
    access: &Access,
    application: &str,
    service: &str,
    command: &OneOff,
    console: &mut dyn Console,
) -> anyhow::Result<u8> {
    let session = connect(access, console)?;
    let remote = Remote::new(&session)?;
    let snapshot = remote.existing(application, &[service.to_owned()])?;
    let instance = format!("{RUN_PREFIX}{:08x}", rand::random::<u32>());
    let name = UnitName { application, service, instance: &instance };
    let (wanted, unit) = (one_off_unit(&remote, &snapshot, name)?, name.unit());
    let signed = Signed::new(
        &remote,
        &snapshot.overview,
        [(&wanted, Phase::Loaded)].into_iter(),
        &Sealer::default(),
        console,
    )?;
    // The container and the unit are removed after a signal too.
    let interruption = Interruption::defer()?;
    // Under nohup, neither stream is a terminal, and SIGHUP must stay ignored.
    if std::io::stdin().is_terminal() || std::io::stderr().is_terminal() {
        interruption.defer_hangup()?;
    }
    signed.store(&remote, &snapshot.overview, std::slice::from_ref(&wanted))?;
    let result = start(&session, &remote, name, command, &|| interruption.is_pending(), console);
    if let Err(error) =
        remote.cluster.overview().and_then(|overview| submission::destroy(&remote, &overview, [unit.clone()]))
    {
        console.note(&format!("warning: cannot destroy {unit}: {}", causes(&error)));
    }
    interruption.deliver()?;
    result
}

fn start(
    session: &Session<'_>,
    remote: &Remote<'_>,
    name: UnitName<'_>,
    command: &OneOff,
    is_interrupted: &dyn Fn() -> bool,
    console: &mut dyn Console,
) -> anyhow::Result<u8> {
    let unit = name.unit();
    let overview = remote.cluster.poll_unless(is_interrupted, INSTALL_WAIT, |overview| {
        !matches!(progress(overview, &unit, None, true), Progress::Waiting(_))
    })?;
    if let Progress::Waiting(reason) | Progress::Failed(reason) = progress(&overview, &unit, None, true) {
        return Err(fault(
            format!("no machine is ready for the container: {reason}"),
            "see `corediscover app ps`",
        ));
    }
    let (node, _) = overview
        .units
        .get(&unit)
        .and_then(|unit| unit.current().next())
        .context("another command has removed the unit")?;
    let machine = session.machine(&overview, node).ok_or_else(|| not_connected(node))?;
    let create = [machine.program(), "app", "create-container", "--one-off", &unit];
    machine.run_as_root(&create, &serde_json::to_vec(command)?)?.expect_success("creating the container")?;
    let attach = ["docker", "start", "--attach", "--interactive", NO_DETACHING, &name.container()];
    let code = if is_interrupted() {
        Err(anyhow::anyhow!("the command was interrupted"))
    } else {
        machine.run_interactively(&attach, command.has_terminal, is_interrupted, console)
    };
    // Docker removes the container when it exits, but the session may have ended first.
    let removal = machine.run_as_root(&[machine.program(), "app", "remove-container", &unit], &[]);
    if let Err(error) = removal.and_then(|response| response.expect_success("removing the container")) {
        console.note(&format!(
            "warning: {} may still be running on {node}: {}",
            name.container(),
            causes(&error)
        ));
    }
    code
}
