//! Authorizes and executes the requests to a holder.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use corediscover_catalog::volume_backups::{Access, SetName};
use corediscover_host::{runtime, web};
use hyper::body::Incoming;
use hyper::header::RANGE;
use hyper::{Method, Request, Response, StatusCode};
use tokio::sync::Mutex;

use super::files::{self, Body, Refusal, text};
use crate::agent::Agent;
use crate::model::rest::{Kind, Resource, Target};
use crate::paths;
use crate::restic::{Address, Program, Restic};

/// A machine that a restore has replaced can add files for at most this long. The log refuses their record at once.
const GRANT_LIFETIME: Duration = Duration::from_secs(5);

struct Grant {
    access: Arc<Access>,
    time: Instant,
}

pub(super) struct Holder {
    agent: Agent,
    grants: Mutex<BTreeMap<SetName, Grant>>,
    /// Keeps two requests from creating the same repository.
    creation: Mutex<()>,
}

impl Holder {
    pub(super) fn new(agent: Agent) -> Self {
        Self { agent, grants: Mutex::default(), creation: Mutex::default() }
    }

    /// `node` is the machine that has sent the request.
    pub(super) async fn respond(&self, node: &str, request: Request<Incoming>) -> Response<Body> {
        self.execute(node, request).await.unwrap_or_else(|Refusal { status, reason }| text(status, reason))
    }

    async fn execute(&self, node: &str, request: Request<Incoming>) -> Result<Response<Body>, Refusal> {
        let target = Target::parse(request.uri().path()).ok_or_else(Refusal::not_found)?;
        let root = paths::repositories()?;
        let (path, repository) = (root.join(target.path()), root.join(target.repository()));
        match (request.method().clone(), &target.resource) {
            (Method::GET, Resource::Listing(_)) => files::list(path).await,
            (Method::GET | Method::HEAD, Resource::Config | Resource::File { .. }) => {
                files::read(&path, request.headers().get(RANGE)).await
            }
            (Method::POST, Resource::Repository) => self.create(node, &target, &repository).await,
            // A restore takes a lock too, and must work on a full disk.
            (Method::POST, Resource::File { kind: Kind::Locks, name }) => {
                files::write(request.into_body(), &repository, &path, name, files::LOCK_BYTES_MAX).await
            }
            (Method::DELETE, Resource::File { kind: Kind::Locks, .. }) => files::delete(&path).await,
            (Method::POST, Resource::File { kind: Kind::Data | Kind::Index | Kind::Snapshots, name }) => {
                self.authorize_writer(node, &target, GRANT_LIFETIME).await?;
                check_room(&root)?;
                files::write(request.into_body(), &repository, &path, name, files::FILE_BYTES_MAX).await
            }
            _ => Err(Refusal::new(StatusCode::FORBIDDEN, "the repository is append-only")),
        }
    }

    /// `lifetime` is the age up to which an earlier read of the table is used.
    async fn authorize_writer(
        &self,
        node: &str,
        target: &Target,
        lifetime: Duration,
    ) -> Result<Arc<Access>, Refusal> {
        let mut grants = self.grants.lock().await;
        grants.retain(|_, grant| grant.time.elapsed() < GRANT_LIFETIME);
        let cached = grants.get(&target.set).filter(|grant| grant.time.elapsed() < lifetime);
        let access = if let Some(grant) = cached {
            grant.access.clone()
        } else {
            let access = Arc::new(self.agent.read_set(&target.set).await?);
            grants.insert(target.set.clone(), Grant { access: access.clone(), time: Instant::now() });
            access
        };
        let is_writer = access.sets.get(&target.set).is_some_and(|set| set.node == node && !set.is_deleted);
        if is_writer && target.lineage == access.lineage {
            Ok(access)
        } else {
            Err(Refusal::new(
                StatusCode::FORBIDDEN,
                format!("{node} does not have the current data of {}", target.set),
            ))
        }
    }

    /// Prepares for an upload. The holder creates the repository itself, so that no client can add a key.
    async fn create(
        &self,
        node: &str,
        target: &Target,
        repository: &Path,
    ) -> Result<Response<Body>, Refusal> {
        let access = self.authorize_writer(node, target, Duration::ZERO).await?;
        check_room(&paths::repositories()?)?;
        let _exclusive = self.creation.lock().await;
        if !repository.exists() {
            let (repository, set) = (repository.to_owned(), target.set.clone());
            let create = move || {
                files::create_directory(&repository, |unfinished| {
                    Restic::new(Program::find()?, Address::local(unfinished), &access, &set)?.init()
                })
            };
            runtime::spawn_blocking(create).await.map_err(anyhow::Error::new)??;
        }
        Ok(text(StatusCode::OK, String::new()))
    }
}

fn check_room(root: &Path) -> Result<(), Refusal> {
    paths::check_room(root, 0)
        .map_err(|error| Refusal::new(StatusCode::INSUFFICIENT_STORAGE, web::message(&error)))
}
