//! Executes one request on a machine.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use corediscover_catalog::schedule::STATE_DIRECTORY;
use corediscover_host::hint::WithHint as _;
use corediscover_scheduler::guard;
use corediscover_scheduler::model::guard::Request as GuardRequest;
use corediscover_scheduler::model::unit_data::Store;
use serde_json::{Value, json};

use super::location::{Location, describe};
use super::request::Request;
use super::staging::{self, Staging};
use super::upload;
use super::{activation, archive, engine, facts, fetch, tree, users};

const REQUEST_BYTES_MAX: u64 = 4 << 20;
const LOCK_FILE: &str = "/run/corediscover-move.lock";

/// Executes the request on standard input, and prints the response.
pub fn serve() -> Result<()> {
    // tar inherits the input, so nothing after the first line may be buffered here.
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut line = String::new();
    BufReader::with_capacity(1, (&input).take(REQUEST_BYTES_MAX)).read_line(&mut line)?;
    let request: Request = serde_json::from_str(&line)
        .context("the request is invalid")
        .hint("use the same version of corediscover on the workstation and on the machines")?;
    if request.is_read_only() {
        std::thread::Builder::new().spawn(exit_when_input_ends).context("cannot start a thread")?;
    }
    if let Some(response) = execute(request, input)? {
        writeln!(io::stdout(), "{response}")?;
    }
    Ok(())
}

/// Without a terminal, sshd sends no signal when the workstation disconnects.
#[expect(clippy::exit, reason = "the main thread may be reading a large tree, and has nothing to clean up")]
fn exit_when_input_ends() {
    drop(io::copy(&mut io::stdin(), &mut io::sink()));
    std::process::exit(1);
}

fn execute(request: Request, mut input: File) -> Result<Option<Value>> {
    let locate = |stores: &[Store]| stores.iter().map(Location::of).collect::<Result<Vec<_>>>();
    // The long requests do not hold the lock throughout, so that an attempt with a dead connection cannot block the next one.
    let needs_lock =
        !request.is_read_only() && !matches!(request, Request::Receive { .. } | Request::Fetch(_));
    let _lock = needs_lock.then(lock).transpose()?;
    let mut response = Value::Null;
    match request {
        Request::Inspect { stores, is_source } => {
            archive::check_tar()?;
            let mut all = facts::inspect(&stores, is_source)?;
            let user_mapping = engine::user_mapping();
            for facts in &mut all {
                facts.user_mapping.clone_from(&user_mapping);
            }
            if is_source {
                users::check_no_anonymous_data(&locate(&stores)?)?;
            } else {
                users::check_unused(&locate(&stores)?)?;
            }
            response = json!(all);
        }
        Request::Containers { stores } => response = json!(users::containers(&locate(&stores)?)?),
        Request::Prepare { id, sources } => {
            for source in &sources {
                staging::prepare(source, &id)
                    .with_context(|| format!("cannot prepare the copy of {}", describe(&source.store)))?;
            }
        }
        Request::Send { store } => {
            let path = Location::of(&store)?.path;
            users::check_no_writer(&path)?;
            return archive::create(&path, io::stdout().into()).map(|()| None);
        }
        Request::Receive { id, store } => {
            Staging::open(&Location::of(&store)?, &id)?.receive(input.try_clone()?.into())?;
            // tar can exit before the padding at the end of the archive has arrived.
            io::copy(&mut input, &mut io::sink())?;
        }
        Request::Digest { id, store } => {
            let location = Location::of(&store)?;
            let staging = id.map(|id| Staging::open(&location, &id)).transpose()?;
            response = json!(tree::digest(&staging.as_ref().map_or(location.path, Staging::data))?);
        }
        Request::MarkVerified { id, stores } => {
            for location in locate(&stores)? {
                Staging::open(&location, &id)?.mark_verified()?;
            }
        }
        Request::Activate { id, stores } => {
            let locations = locate(&stores)?;
            users::check_unused(&locations)?;
            response = json!(activation::activate(&locations, &id)?);
            // A machine without the scheduler has no records.
            if Path::new(STATE_DIRECTORY).exists() {
                guard::serve(&GuardRequest::Receive { stores })?;
            }
        }
        Request::BeginUpload { id, store, is_directory } => upload::begin(&store, &id, is_directory)?,
        Request::FinishUpload { id, store } => upload::finish(&store, &id)?,
        Request::MissingParents { stores } => response = json!(fetch::missing_parents(&stores)?),
        Request::IsScanned(inheritance) => response = json!(inheritance.is_scanned()?),
        Request::Fetch(fetch) => return fetch.execute().map(|()| None),
        Request::Discard { stores } => {
            // One store's error must not leave the copies of the others on the disk.
            let results: Vec<_> =
                stores.iter().map(|store| staging::discard(&Location::of(store)?)).collect();
            results.into_iter().collect::<Result<()>>()?;
        }
    }
    Ok(Some(response))
}

pub(super) fn lock() -> Result<File> {
    let file = File::options().create(true).append(true).mode(0o600).open(LOCK_FILE);
    file.and_then(|file| file.lock().map(|()| file)).with_context(|| format!("cannot lock {LOCK_FILE}"))
}
