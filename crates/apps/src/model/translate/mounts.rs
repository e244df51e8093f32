//! `volumes`: named and anonymous volumes, tmpfs, and bind mounts of paths on the machines.

use std::path::Path;

use corediscover_scheduler::model::unit_data::Store;
use serde_json::{Value, json};

use super::Builder;
use crate::model::compose::{integer, is_unset, items, mode, text_map, texts};
use crate::model::unit::{Mount, is_literal};
use crate::model::{Problem, short_digest};

pub(super) const KEY: &str = "volumes";

impl Builder<'_> {
    pub(super) fn add_mounts(&mut self) -> Result<(), Problem> {
        let mut targets: Vec<String> = texts(&self.service["tmpfs"]);
        for mount in items(&self.service[KEY]) {
            let target = mount["target"].as_str().unwrap_or_default();
            targets.push(target.to_owned());
            match (
                mount["type"].as_str().unwrap_or_default(),
                mount["source"].as_str().filter(|text| !text.is_empty()),
            ) {
                ("volume", Some(key)) => self.add_volume(key, mount, target)?,
                ("volume", None) => self.add_anonymous(target, &options(mount))?,
                ("bind", Some(source)) => self.add_bind(source, mount, target)?,
                ("tmpfs", _) => {
                    let options = json!({"SizeBytes": integer(&mount["tmpfs"]["size"]), "Mode": mode(&mount["tmpfs"]["mode"])});
                    let mount = json!({"Type": "tmpfs", "Target": target, "ReadOnly": mount["read_only"], "TmpfsOptions": options});
                    self.push("Mounts", mount);
                }
                (kind, _) => {
                    let reason = format!("a mount of the type {kind} is not supported");
                    return Err(self.problem(KEY, reason, "use a volume or a bind mount"));
                }
            }
        }
        for path in self.description.image.volumes.clone() {
            if !is_literal(&path) {
                return Err(self.problem(
                    "image",
                    format!("its VOLUME {path:?} is not a plain path"),
                    "correct the image",
                ));
            }
            let covers =
                |target: &String| Path::new(target.split(':').next().unwrap_or_default()) == Path::new(&path);
            if !targets.iter().any(covers) && self.keeps_anonymous_volumes() {
                let text = format!(
                    "its VOLUME {path} pins the service; add `x-pinned: false` if that data is not needed"
                );
                self.note("image", text);
                self.add_anonymous(&path, &["rw"])?;
            }
        }
        self.add_shared_paths()
    }

    fn add_shared_paths(&mut self) -> Result<(), Problem> {
        let fix = "list the paths on the machine, as in `x-shared: [/srv/media]`";
        for path in texts(&self.service["x-shared"]) {
            let store = Store::of_source(&path).filter(|store| matches!(store, Store::Path(_)));
            let Some(store) =
                store.filter(|store| self.description.stores("1").any(|(own, _)| own == *store))
            else {
                return Err(self.problem("x-shared", format!("the service mounts no path {path:?}"), fix));
            };
            self.description.shared.insert(store.source().to_owned());
        }
        Ok(())
    }

    fn keeps_anonymous_volumes(&self) -> bool {
        self.service["x-pinned"] != false && !self.description.is_job
    }

    pub(super) fn bind(
        &mut self,
        key: &str,
        source: &str,
        target: &str,
        options: &[&str],
    ) -> Result<(), Problem> {
        if source.contains(':') || target.contains(':') {
            let reason = format!("the mount at {target} has a colon in a path");
            return Err(self.problem(key, reason, "use paths without colons"));
        }
        self.push("Binds", format!("{source}:{target}:{}", options.join(",")));
        Ok(())
    }

    pub(super) fn add_data(&mut self, source: &str, target: &str, options: &[&str]) -> Result<(), Problem> {
        self.description
            .mounts
            .push(Mount { source: source.to_owned(), is_writable: !options.contains(&"ro") });
        self.bind(KEY, source, target, options)
    }

    /// Compose keeps an anonymous volume when it recreates a container. Here, that needs a name.
    fn add_anonymous(&mut self, target: &str, options: &[&str]) -> Result<(), Problem> {
        if !self.keeps_anonymous_volumes() {
            self.container.create["Volumes"][target] = json!({});
            return Ok(());
        }
        let digest = short_digest(target.trim_end_matches('/'), 8);
        self.add_data(&format!("{}_{}_{digest}_%i", self.project.name(), self.name), target, options)
    }

    fn add_volume(&mut self, key: &str, mount: &Value, target: &str) -> Result<(), Problem> {
        let definition = &self.project.model["volumes"][key];
        let name = definition["name"].as_str().unwrap_or(key);
        if !matches!(Store::of_source(name), Some(Store::Volume { .. })) {
            let reason = format!("{name:?} is not a valid name for a volume");
            return Err(Problem::new(format!("volumes.{key}"), reason, "use letters, digits and `_.-`"));
        }
        let (driver, settings) =
            (definition["driver"].as_str().unwrap_or("local"), text_map(&definition["driver_opts"]));
        if is_unset(&definition["external"]) {
            let labels = text_map(&definition["labels"]);
            self.container
                .volumes
                .push(json!({"Name": name, "Driver": driver, "DriverOpts": settings, "Labels": labels}));
        } else {
            self.description.external.insert(name.to_owned());
            self.container.required.insert(name.to_owned());
        }
        let (kind, options) = (settings.get("type").map_or("", String::as_str), options(mount));
        if driver != "local" || ["nfs", "nfs4", "cifs"].contains(&kind) {
            self.writes_shared_storage |= !options.contains(&"ro");
            return self.bind(KEY, name, target, &options);
        }
        self.add_data(name, target, &options)
    }

    fn add_bind(&mut self, source: &str, mount: &Value, target: &str) -> Result<(), Problem> {
        let options = options(mount);
        let is_local = self.project.is_local(self.name, mount);
        let shown = if is_local { self.project.relative(Path::new(source)) } else { source.to_owned() };
        let store = Store::of_source(source).filter(|_| is_literal(&shown)).ok_or_else(|| {
            self.problem(
                KEY,
                format!("the path {shown:?} has special characters"),
                "use a path without `..`, %, $, \\ and quotes",
            )
        })?;
        if is_local {
            return self.add_local(Path::new(source), mount, target);
        }
        if self.project.requires_source(mount) {
            self.container.required.insert(source.to_owned());
        }
        if !store.is_system() {
            return self.add_data(source, target, &options);
        }
        if source.ends_with("/docker.sock") {
            self.note(KEY, "through Docker's socket, the container sees only its own machine, and is root in the whole cluster");
        } else if !options.contains(&"ro") {
            self.check_written_system_path(&store.to_string())?;
        }
        self.bind(KEY, source, target, &options)
    }

    /// A path that belongs to the machine cannot pin a service, so it must not hold the service's data.
    fn check_written_system_path(&mut self, path: &str) -> Result<(), Problem> {
        let fix = if ["/home", "/opt", "/root"].contains(&path) {
            "mount a subdirectory"
        } else if path.starts_with("/var/lib/docker/volumes/") {
            "mount the volume by its name, and declare it `external`"
        } else if path.starts_with("/run/media/") {
            "mount the disk at a permanent path, such as one in /mnt"
        } else {
            if ["/run", "/tmp", "/var"].iter().any(|tree| Path::new(path).starts_with(tree)) {
                let text = "differs on each machine, and does not pin the service; use a volume to keep or share files";
                self.note(KEY, format!("{path} {text}"));
            }
            return Ok(());
        };
        let reason = format!(
            "{path} belongs to the machine, so its data could neither pin the service nor move with it"
        );
        Err(self.problem(KEY, reason, fix))
    }
}

/// The options in the syntax of `docker run --volume`.
pub(super) fn options(mount: &Value) -> Vec<&str> {
    let mut options = vec![if mount["read_only"] == true { "ro" } else { "rw" }];
    options.extend(["selinux", "propagation"].into_iter().filter_map(|key| mount["bind"][key].as_str()));
    options.extend((mount["volume"]["nocopy"] == true).then_some("nocopy"));
    options
}
