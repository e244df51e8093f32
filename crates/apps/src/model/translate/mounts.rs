//! `volumes`: named and anonymous volumes, tmpfs, and bind mounts of paths on the machines.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use corediscover_scheduler::model::unit_data::Store;

use super::Builder;
use crate::model::compose::{self, Mode, MountKind, VolumeSource};
use crate::model::container::{self, MountTmpfsOptions, MountType, VolumeCreateRequest};
use crate::model::local::anonymous_key;
use crate::model::resources::Resource;
use crate::model::unit::{Mount, is_literal};
use crate::model::{Problem, short_digest};

pub(super) const KEY: &str = "volumes";

fn has_drive_letter(path: &str) -> bool {
    matches!(path.as_bytes(), [letter, b':', b'/' | b'\\', ..] if letter.is_ascii_alphabetic())
}

impl Builder<'_> {
    /// Returns all problems, so that the operator can make all choices at once.
    pub(super) fn add_mounts(&mut self) -> Vec<Problem> {
        let mut problems: Vec<Problem> =
            self.service.volumes.iter().filter_map(|mount| self.add_mount(mount).err()).collect();
        problems.extend(self.add_image_volumes().err());
        if problems.is_empty() {
            problems.extend(self.add_shared_paths().err());
        }
        problems
    }

    fn add_mount(&mut self, mount: &compose::Mount) -> Result<(), Problem> {
        if let Some(path) = [&mount.source, &mount.target].into_iter().find(|path| has_drive_letter(path)) {
            let reason = format!("Compose reads {path} as a path on a Windows drive");
            return Err(self.problem(
                KEY,
                reason,
                "use a volume name of at least two characters, or a Linux path",
            ));
        }
        match mount.kind {
            MountKind::Volume if mount.source.is_empty() => self.add_anonymous(
                mount.copied_from.as_deref().unwrap_or(self.name),
                &mount.target,
                &mount.options(),
            ),
            MountKind::Volume => self.add_volume(mount),
            MountKind::Bind => self.add_bind(mount),
            MountKind::Tmpfs => {
                self.container.host().mounts.get_or_insert_default().push(container::Mount {
                    typ: Some(MountType::TMPFS),
                    target: Some(mount.target.clone()),
                    read_only: mount.read_only.then_some(true),
                    tmpfs_options: Some(MountTmpfsOptions {
                        size_bytes: mount.tmpfs.size.map(i64::from),
                        mode: mount.tmpfs.mode.map(|Mode(mode)| mode.into()),
                        options: None,
                    }),
                    ..container::Mount::default()
                });
                Ok(())
            }
            MountKind::Other => {
                let reason = format!("the type of the mount at {} is not supported", mount.target);
                Err(self.problem(KEY, reason, "use a volume or a bind mount"))
            }
        }
    }

    /// The `VOLUME` paths of the service's own image, and of those in its `volumes_from`.
    fn add_image_volumes(&mut self) -> Result<(), Problem> {
        if let Some(entry) = self.service.volumes_from.iter().find(|entry| entry.starts_with("container:")) {
            let reason = format!("{entry} does not belong to this project, so it may be on another machine");
            return Err(self.problem(
                "volumes_from",
                reason,
                "list its volumes here, and declare them `external`",
            ));
        }
        let tmpfs = self.service.tmpfs.iter().filter_map(|mount| mount.split(':').next());
        let mounted = self.service.volumes.iter().map(|mount| mount.target.as_str());
        let mut targets: BTreeSet<PathBuf> = tmpfs.chain(mounted).map(PathBuf::from).collect();
        let own = VolumeSource { service: self.name, read_only: false };
        for VolumeSource { service, read_only } in
            self.project.volume_sources(self.name).into_iter().chain([own])
        {
            let declared = self.inputs.images.get(service).into_iter().flat_map(|image| &image.volumes);
            // Before the image is resolved, only Compose's container shows its volumes.
            let prefix = anonymous_key(service, "");
            let adopted = self.inputs.adopted_volumes.keys().filter_map(|key| key.strip_prefix(&prefix));
            for path in declared.map(String::as_str).chain(adopted) {
                if !is_literal(path) {
                    let reason = format!("its VOLUME {path:?} is not a plain path");
                    return Err(self.problem("image", reason, "correct the image"));
                }
                if targets.insert(path.into()) && self.keeps_anonymous_volumes(service) {
                    let advice = "add `x-pinned: false` if that data is not needed";
                    self.note("image", format!("its VOLUME {path} pins the service; {advice}"));
                    self.add_anonymous(service, path, &[if read_only { "ro" } else { "rw" }])?;
                }
            }
        }
        Ok(())
    }

    fn add_shared_paths(&mut self) -> Result<(), Problem> {
        let fix = "list the paths on the machine, as in `x-shared: [/srv/media]`";
        for path in &self.service.extensions.shared {
            let store = Store::of_source(path).filter(|store| matches!(store, Store::Path(_)));
            let Some(store) = store.filter(|store| self.description.stores("1").any(|own| own == *store))
            else {
                return Err(self.problem("x-shared", format!("the service mounts no path {path:?}"), fix));
            };
            self.description.shared.insert(store.source().to_owned());
        }
        Ok(())
    }

    fn keeps_anonymous_volumes(&self, service: &str) -> bool {
        let extensions = &self.project.services[service].extensions;
        let is_job = self.project.is_job(service) || extensions.schedule.is_some();
        extensions.pinned != Some(false) && (!is_job || self.lends_volumes(service))
    }

    fn lends_volumes(&self, service: &str) -> bool {
        let mut entries = self.project.services.values().flat_map(|other| &other.volumes_from);
        entries.any(|entry| entry.split(':').next() == Some(service))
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
        self.container
            .host()
            .binds
            .get_or_insert_default()
            .push(format!("{source}:{target}:{}", options.join(",")));
        Ok(())
    }

    pub(super) fn add_data(&mut self, source: &str, target: &str, options: &[&str]) -> Result<(), Problem> {
        self.description
            .mounts
            .push(Mount { source: source.to_owned(), is_writable: !options.contains(&"ro") });
        self.bind(KEY, source, target, options)
    }

    /// Compose keeps an anonymous volume when it recreates a container. Here, that needs a name.
    fn add_anonymous(&mut self, owner: &str, target: &str, options: &[&str]) -> Result<(), Problem> {
        if !self.keeps_anonymous_volumes(owner) {
            self.container.create.volumes.get_or_insert_default().push(target.to_owned());
            return Ok(());
        }
        let key = anonymous_key(owner, target);
        let earlier = || self.inputs.earlier.iter().find_map(|version| version.remembered.origins.get(&key));
        if let Some(name) =
            self.inputs.adopted_volumes.get(&key).or_else(earlier).filter(|_| is_literal(&key))
        {
            self.description.remembered.origins.insert(key, name.clone());
            return self.add_data(name, target, options);
        }
        let digest = short_digest(target.trim_end_matches('/'), 8);
        let number = if self.lends_volumes(owner) { "1" } else { "%i" };
        self.add_data(&format!("{}_{owner}_{digest}_{number}", self.project.name), target, options)
    }

    fn add_volume(&mut self, mount: &compose::Mount) -> Result<(), Problem> {
        let (key, options) = (&mount.source, mount.options());
        let volume = self.project.volumes.get(key).cloned().unwrap_or_default();
        let name = volume.name.as_ref().unwrap_or(key);
        if !matches!(Store::of_source(name), Some(Store::Volume { .. })) {
            let reason = format!("{name:?} is not a valid name for a volume");
            return Err(Problem::new(format!("volumes.{key}"), reason, "use letters, digits and `_.-`"));
        }
        if volume.external.0 {
            self.description.external.insert(name.clone());
            self.container.required.insert(name.clone());
        } else {
            self.container.volumes.push(VolumeCreateRequest {
                name: Some(name.clone()),
                driver: Some(volume.driver().to_owned()),
                driver_opts: Some(volume.driver_opts.clone()),
                labels: Some(volume.labels.clone()),
                cluster_volume_spec: None,
            });
        }
        if volume.is_shared_storage() {
            self.writes_shared_storage |= !mount.read_only;
            return self.bind(KEY, name, &mount.target, &options);
        }
        self.add_data(name, &mount.target, &options)
    }

    fn add_bind(&mut self, mount: &compose::Mount) -> Result<(), Problem> {
        let (compose::Mount { source, target, .. }, options) = (mount, mount.options());
        let shown = mount.local_path().map_or_else(|| source.clone(), |path| self.project.relative(path));
        let store = Store::of_source(source).filter(|_| is_literal(&shown)).ok_or_else(|| {
            self.problem(
                KEY,
                format!("the path {shown:?} has special characters"),
                "use a path without `..`, %, $, \\ and quotes",
            )
        })?;
        if let Some(path) = mount.local_path() {
            return self.add_local(path, mount);
        }
        if self.project.requires_source(mount) {
            self.container.required.insert(source.clone());
        }
        if !store.is_system() {
            return self.add_data(source, target, &options);
        }
        if mount.is_docker_socket() {
            self.note(KEY, "through Docker's socket, the container sees only its own machine, and is root in the whole cluster");
            if self.project.services.values().any(|service| service.container_name.is_some()) {
                self.note(
                    KEY,
                    "Docker shows each container as app.APP.SERVICE.INSTANCE, and not by its container_name",
                );
            }
        } else if source.starts_with("/dev/") {
            self.description.resources.insert(Resource::Device(source.clone()));
        } else if !mount.read_only {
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
