//! `volumes`: decides for each mount whether it is data on a machine, or files that travel.

use std::path::Path;

use corediscover_scheduler::model::unit_data::Store;
use serde_json::{Value, json};

use super::{Builder, Choice, LocalPath};
use crate::model::compose::{integer, is_unset, items, mode, text_map, texts};
use crate::model::unit::{Mount, is_literal};
use crate::model::{Problem, short_digest};

/// Each application has a subdirectory for the data of its relative bind mounts.
pub const DATA_DIRECTORY: &str = "/var/lib/apps";
const KEY: &str = "volumes";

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

    fn add_data(&mut self, source: &str, target: &str, options: &[&str]) -> Result<(), Problem> {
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
            return self.add_local(Path::new(source), &shown, target, options);
        }
        if !store.is_system() {
            return self.add_data(source, target, &options);
        }
        if source.ends_with("/docker.sock") {
            self.note(KEY, "through Docker's socket, the container sees only its own machine, and is root in the whole cluster");
        } else if ["/home", "/opt", "/root"].contains(&source.trim_end_matches('/'))
            && !options.contains(&"ro")
        {
            let reason = format!(
                "{source} belongs to the machine, so its data could neither pin the service nor move with it"
            );
            return Err(self.problem(KEY, reason, "mount a subdirectory"));
        }
        self.bind(KEY, source, target, &options)
    }

    /// `shown` is the path relative to the project.
    fn add_local(
        &mut self,
        path: &Path,
        shown: &str,
        target: &str,
        mut options: Vec<&str>,
    ) -> Result<(), Problem> {
        let content = self.local(path);
        let on_machine = data_path(self.project.name(), shown);
        if self.choose(path, shown, &on_machine)? == Choice::Data {
            if matches!(content, LocalPath::File(_)) {
                self.container.files.push(on_machine.clone());
            } else if matches!(content, LocalPath::Missing)
                && Path::new(target).extension().is_some_and(|end| end != "d")
            {
                self.note(
                    KEY,
                    format!(
                        "{shown} does not exist, so as in Compose it becomes a directory, and not a file"
                    ),
                );
            }
            return self.add_data(&on_machine, target, &options);
        }
        if let LocalPath::Unusable(reason) = content {
            let fix = format!(
                "copy it into the image with `build:`, or pass `--data {shown}` to start with an empty directory"
            );
            return Err(self.problem(KEY, format!("{shown} cannot be sent: {reason}"), fix));
        }
        if !options.contains(&"ro") {
            self.note(
                KEY,
                format!("{shown} is sent to each replica, and the container's changes to it are not kept"),
            );
        } else if matches!(content, LocalPath::Missing) {
            self.note(
                KEY,
                format!("{shown} does not exist, so as in Compose the container gets an empty directory"),
            );
        }
        if !options.iter().any(|option| option.eq_ignore_ascii_case("z")) {
            options.push("z");
        }
        let source = self.attach(KEY, content)?;
        self.bind(KEY, &source, target, &options)
    }

    fn mounts(&self, path: &Path) -> bool {
        items(&self.service[KEY]).any(|mount| mount["source"].as_str().map(Path::new) == Some(path))
    }

    fn choose(&mut self, path: &Path, shown: &str, on_machine: &str) -> Result<Choice, Problem> {
        let Self { project, inputs, .. } = *self;
        let stored = inputs.earlier.iter().find_map(|version| {
            let was_data = version.mounts.iter().any(|mount| mount.source == on_machine);
            if version.sent.contains(shown) { Some(Choice::Files) } else { was_data.then_some(Choice::Data) }
        });
        if let Some(choice) = inputs.choices.get(shown).copied().or(stored) {
            self.description.sent.extend((choice == Choice::Files).then(|| shown.to_owned()));
            return Ok(choice);
        }
        // One service may write the path, or a directory above it, while another one reads it.
        let mounts = project
            .services()
            .flat_map(|(name, service)| items(&service[KEY]).map(move |mount| (name, mount)));
        let written: Vec<&Path> = mounts
            .filter(|(name, mount)| {
                mount["type"] == "bind" && mount["read_only"] != true && project.is_local(name, mount)
            })
            .filter_map(|(_, mount)| mount["source"].as_str().map(Path::new))
            .filter(|other| path.starts_with(other))
            .collect();
        match self.local(path) {
            _ if written.is_empty() => Ok(Choice::Files),
            content if content.is_empty() => Ok(Choice::Data),
            LocalPath::File(_) => Ok(Choice::Files),
            _ if !written.contains(&path) => Ok(Choice::Files),
            LocalPath::Directory(tree) if tree.files.keys().all(|name| self.mounts(&path.join(name))) => {
                self.note(KEY, format!("{shown} starts empty, because each of its files has its own mount"));
                Ok(Choice::Data)
            }
            _ => Err(self.problem(
                KEY,
                format!("{shown} has content on this computer, and a container may write to it"),
                format!(
                    "if it is configuration, add `:ro` or pass `--files {shown}`. If it is data, pass `--data {shown}`, \
                     which starts with an empty {on_machine} on the service's machine"
                ),
            )),
        }
    }
}

/// The place of a local path's data on a machine.
fn data_path(application: &str, relative: &str) -> String {
    let parts = relative.split('/').filter(|part| !["", "."].contains(part));
    let path: String =
        parts.map(|part| format!("/{}", if part == ".." { "_parent" } else { part })).collect();
    format!("{DATA_DIRECTORY}/{application}{path}")
}

/// The options in the syntax of `docker run --volume`.
fn options(mount: &Value) -> Vec<&str> {
    let mut options = vec![if mount["read_only"] == true { "ro" } else { "rw" }];
    options.extend(["selinux", "propagation"].into_iter().filter_map(|key| mount["bind"][key].as_str()));
    options.extend((mount["volume"]["nocopy"] == true).then_some("nocopy"));
    options
}
