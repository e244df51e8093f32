//! Lists the systemd units that declare services, alongside the containers of an engine.
//!
//! Unit files are reread only when a unit directory has changed or during a full resync. systemd is queried
//! for running units only if some unit declares a service.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use corediscover_base::container::facts::Facts;
use corediscover_base::container::unit;
use corediscover_base::unit_file::template_of;
use corediscover_host as host;
use corediscover_host::program;
use corediscover_host::unit_files::{FOLDERS, UnitFile, services_with, systemd_runs};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::engine::{Engine, Identity, Listing};
use super::one_line;

/// The command that lists running services, one per line, with the name as the first word. systemd reports a
/// service that is being reloaded as `reloading` or, in later versions, `refreshing`.
const LIST: &str = "systemctl list-units --type=service --state=active,reloading,refreshing --plain --full --no-legend --no-pager";
/// The root of systemd's cgroup hierarchy, for cgroup v2 and v1.
const SERVICE_GROUPS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/systemd"];
/// The default slice for services without `Slice=`.
const USUAL_SLICE: &str = "system.slice";
/// Timeout of [`LIST`].
const LIST_WAIT: Duration = Duration::from_secs(10);
/// How long the output of [`LIST`] is cached, since container events may come in quick succession.
const LIST_AGE_MAX: Duration = Duration::from_secs(2);

/// Whether any unit on this machine declares services.
pub(super) fn offer_services() -> bool {
    systemd_runs() && !services_with(unit::OPTION, &FOLDERS.map(Path::new)).is_empty()
}

/// Wraps the engine so that it also lists this machine's units. Without systemd, as in a container, returns
/// the engine unchanged.
pub fn with_units(engine: Arc<dyn Engine>) -> Arc<dyn Engine> {
    if !systemd_runs() {
        return engine;
    }
    Arc::new(WithUnits::new(engine, FOLDERS.map(PathBuf::from).to_vec(), LIST.to_owned(), &SERVICE_GROUPS))
}

struct WithUnits {
    engine: Arc<dyn Engine>,
    dirs: Vec<PathBuf>,
    list: String,
    groups: &'static [&'static str],
    cache: Mutex<UnitCache>,
}

#[derive(Default)]
struct UnitCache {
    /// The modification time of each directory at the last read.
    changed: Vec<Option<SystemTime>>,
    /// The units that declare services. An instance is listed under its template's name, unless its own
    /// drop-in declares services.
    units: BTreeMap<String, UnitFile>,
    running: Option<(Instant, Vec<String>)>,
    /// Errors that have already been logged.
    logged: BTreeSet<String>,
}

impl WithUnits {
    fn new(
        engine: Arc<dyn Engine>,
        dirs: Vec<PathBuf>,
        list: String,
        groups: &'static [&'static str],
    ) -> Self {
        Self { engine, dirs, list, groups, cache: Mutex::default() }
    }

    /// Reads the unit files if they may have changed. Returns the names of those that declare services.
    fn read(&self, resync: bool) -> Vec<String> {
        let changed = |dir: &PathBuf| std::fs::metadata(dir).and_then(|about| about.modified()).ok();
        let changed: Vec<Option<SystemTime>> = self.dirs.iter().map(changed).collect();
        let mut cache = self.cache.lock();
        if resync || cache.changed != changed {
            let dirs: Vec<&Path> = self.dirs.iter().map(PathBuf::as_path).collect();
            cache.units = services_with(unit::OPTION, &dirs);
            cache.changed = changed;
        }
        cache.units.keys().cloned().collect()
    }

    async fn running(&self) -> anyhow::Result<Vec<String>> {
        let last = self.cache.lock().running.clone();
        if let Some((_, names)) = last.filter(|(at, _)| at.elapsed() < LIST_AGE_MAX) {
            return Ok(names);
        }
        let words: Vec<&str> = self.list.split(' ').collect();
        let names = match program::run(words[0], &words[1..], LIST_WAIT).await {
            Ok(listed) => {
                let names = listed.lines().filter_map(|line| line.split_whitespace().next());
                names.map(str::to_owned).collect()
            }
            // D-Bus disconnects users that it cannot look up, such as the dynamic user of the registrator's
            // unit.
            Err(error) => with_processes(self.groups).ok_or(error)?,
        };
        self.cache.lock().running = Some((Instant::now(), names.clone()));
        Ok(names)
    }

    /// Returns the facts of the running units, and logs invalid lines.
    fn facts(&self, running: &[String]) -> Vec<Facts> {
        let mut cache = self.cache.lock();
        let mut found = Vec::new();
        let mut mistakes = BTreeSet::new();
        for name in running {
            let of_template = || cache.units.get(&template_of(name)?);
            let Some(file) = cache.units.get(name).or_else(of_template) else { continue };
            let (facts, errors) = unit::read(name, &file.texts());
            mistakes.extend(errors.iter().map(|error| format!("{name}: {error}")));
            found.extend(Some(facts).filter(|facts| !facts.exposed.is_empty()));
        }
        for mistake in mistakes.difference(&cache.logged) {
            tracing::warn!("{mistake}");
        }
        cache.logged = mistakes;
        found
    }
}

/// Lists the services that have a cgroup. systemd removes a unit's cgroup when the unit stops.
fn with_processes(groups: &[&str]) -> Option<Vec<String>> {
    fn add(dir: &Path, names: &mut Vec<String>) {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            let Ok(name) = entry.file_name().into_string() else { continue };
            let path = entry.path();
            match path.extension().and_then(|kind| kind.to_str()) {
                // Instances of a template have a slice of their own.
                Some("slice") => add(&path, names),
                Some("service") => names.push(name),
                _ => {}
            }
        }
    }
    let root = groups.iter().map(Path::new).find(|dir| dir.join(USUAL_SLICE).is_dir())?;
    let mut names = Vec::new();
    add(root, &mut names);
    Some(names)
}

#[async_trait]
impl Engine for WithUnits {
    async fn identity(&self) -> anyhow::Result<Identity> {
        match self.engine.identity().await {
            // Docker also uses the kernel's host name.
            Err(_) if !self.read(false).is_empty() => {
                Ok(Identity { id: String::new(), hostname: host::name()? })
            }
            identity => identity,
        }
    }

    async fn list(&self, with_exited: bool, resync: bool) -> anyhow::Result<Listing> {
        let listed = self.engine.list(with_exited, resync).await;
        let units = self.read(resync);
        if units.is_empty() {
            return listed;
        }
        let mut listing = listed
            .unwrap_or_else(|error| Listing { unanswered: Some(one_line(&error)), ..Listing::default() });
        match self.running().await {
            Ok(running) => listing.containers.extend(self.facts(&running)),
            Err(error) => {
                let why = one_line(&error);
                listing.unreadable.extend(units.into_iter().map(|name| (name, why.clone())));
            }
        }
        Ok(listing)
    }

    async fn follow(&self, wake_up: &Notify) -> anyhow::Result<()> {
        self.engine.follow(wake_up).await
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use corediscover_host::files::{MODE_PUBLIC, write_atomic};

    use super::{Engine, Facts, WithUnits, with_processes};
    use crate::FakeEngine;

    fn write(dir: &Path, name: &str, text: &str) {
        write_atomic(&dir.join(name), text.as_bytes(), MODE_PUBLIC).unwrap();
    }

    /// Formats the names and ports of the listed containers and units.
    async fn listed(engine: &WithUnits) -> String {
        let listing = engine.list(false, true).await.unwrap();
        let ports = |facts: &Facts| {
            let ports: Vec<String> = facts.exposed.iter().map(ToString::to_string).collect();
            format!("{} {}", facts.name, ports.join(" "))
        };
        let found = listing.containers.iter().map(ports);
        found
            .chain(listing.unreadable.into_keys().map(|name| format!("{name} unreadable")))
            .collect::<Vec<_>>()
            .join(", ")
    }

    #[tokio::test]
    async fn running_units_with_services_are_listed() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        write(dir, "plain.service", "[Service]\nExecStart=/bin/true\n");
        write(dir, "web@.service", "[Service]\nX-Corediscover-Service=web:%i\n");
        write(dir, "off.service", "[Unit]\nX-Corediscover-Service=off:1\n");
        write(dir, "wrong.service", "[Unit]\nX-Corediscover-Service=wrong\n");
        let names = ["plain.service", "web@8001.service", "web@8002.service", "wrong.service"];
        let lines = names.map(|name| format!("{name} loaded active running Something\n")).concat();
        write(dir, "listed", &lines);
        let list = |file: &str| format!("cat {}", dir.join(file).display());
        let with = |list| WithUnits::new(Arc::new(FakeEngine::default()), vec![dir.to_owned()], list, &[]);
        assert_eq!(
            listed(&with(list("listed"))).await,
            "web.8001.service 8001/tcp, web.8002.service 8002/tcp"
        );
        let unknown = "off.service unreadable, web@.service unreadable, wrong.service unreadable";
        assert_eq!(listed(&with(list("missing"))).await, unknown);
    }

    #[test]
    fn services_are_found_in_every_slice() {
        let root = tempfile::tempdir().unwrap();
        for group in [
            "system.slice/a.service",
            "system.slice/system-b.slice/b@1.service",
            "shop.slice/c.service",
            "user.slice/user-1.slice/user@1.service/app.slice/of-a-person.service",
        ] {
            std::fs::create_dir_all(root.path().join(group)).unwrap();
        }
        let mut names = with_processes(&["/nowhere", root.path().to_str().unwrap()]).unwrap();
        names.sort();
        assert_eq!(names, ["a.service", "b@1.service", "c.service", "user@1.service"]);
        assert_eq!(with_processes(&["/nowhere"]), None);
    }

    #[tokio::test]
    async fn units_do_not_wait_for_the_engine() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        write(dir, "listed", "web.service loaded active running Web\n");
        let twin = Arc::new(FakeEngine::default());
        twin.put(Facts { id: "cafe".to_owned(), name: "box".to_owned(), ..Facts::default() });
        twin.set_down(true);
        let list = format!("cat {}", dir.join("listed").display());
        let engine = WithUnits::new(Arc::clone(&twin) as Arc<dyn Engine>, vec![dir.to_owned()], list, &[]);
        assert!(
            engine.identity().await.is_err() && engine.list(false, true).await.is_err(),
            "there is neither an engine nor a unit"
        );
        write(dir, "web.service", "[Service]\nX-Corediscover-Service=web:80\n");
        assert_eq!(listed(&engine).await, "web.service 80/tcp");
        assert_eq!(engine.identity().await.unwrap().hostname, corediscover_host::name().unwrap());
        assert!(engine.list(false, true).await.unwrap().unanswered.is_some());
        twin.set_down(false);
        assert_eq!(listed(&engine).await, "box , web.service 80/tcp");
        assert_eq!(engine.list(false, true).await.unwrap().unanswered, None);
    }

    #[tokio::test]
    async fn service_stays_listed_while_it_reloads() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        write(dir, "web.service", "[Service]\nX-Corediscover-Service=web:80\n");
        // A fake systemctl for a machine where only this service runs and it is being reloaded.
        let script = "case \"$*\" in *reloading*) echo web.service loaded reloading reload Web;; esac\n";
        write(dir, "systemctl", script);
        let list = super::LIST.replacen("systemctl", &format!("sh {}/systemctl", dir.display()), 1);
        let engine = WithUnits::new(Arc::new(FakeEngine::default()), vec![dir.to_owned()], list, &[]);
        assert_eq!(listed(&engine).await, "web.service 80/tcp");
    }
}
