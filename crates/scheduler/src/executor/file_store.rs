//! Keeps the units' attached files in a directory that only root can enter.
//!
//! The next version's files are staged while the old version runs. Putting them in place needs no space, so a full
//! file system cannot fail an update after the old version has stopped.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown,
};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_catalog::schedule::attachments::{AttachedFile, Attachments};
use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use corediscover_host::program;

use super::logins::{self, LOGINS, RootSettings};

/// Has `UNIT/files` and `UNIT/digest`. No unit's name begins with a dot.
const STAGED: &str = ".staged";
/// Has a file with the digest of each complete unit directory.
const DIGESTS: &str = ".digests";
/// The file in a directory of logins with the digest that the attachments would have without them.
const FILES_DIGEST: &str = "files.digest";
/// The limits allow two versions of each unit on a full machine. Only the space in use takes memory.
const MOUNT_OPTIONS: &str = "mode=0700,nosuid,nodev,size=1g,nr_inodes=256k";
const MOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// Digests by unit name.
pub(super) type Digests = BTreeMap<String, String>;

pub(super) struct FileStore {
    root: PathBuf,
    installed: Digests,
    staged: Digests,
    /// The settings with which all logins were last merged.
    settings: Option<RootSettings>,
}

impl FileStore {
    pub(super) fn open(root: &Path) -> Self {
        let read = |name: String| {
            let digest = fs::read_to_string(root.join(DIGESTS).join(&name)).ok()?;
            root.join(&name).is_dir().then_some((name, digest))
        };
        let installed = names_in(&root.join(DIGESTS)).filter_map(read).collect();
        Self { root: root.to_owned(), installed, staged: Digests::new(), settings: None }
    }

    pub(super) fn has(&self, unit: &str, digest: &String) -> bool {
        [&self.installed, &self.staged].iter().any(|digests| digests.get(unit) == Some(digest))
    }

    pub(super) fn stage(
        &mut self,
        unit: &str,
        digest: &str,
        attachments: &Attachments,
    ) -> anyhow::Result<()> {
        attachments.check().map_err(anyhow::Error::msg)?;
        self.staged.remove(unit);
        let staging = self.root.join(STAGED).join(unit);
        create(&self.root, 0o700)?;
        [STAGED, DIGESTS, LOGINS].iter().try_for_each(|name| create(&self.root.join(name), 0o700))?;
        remove(&staging)?;
        create(&staging, 0o700)?;
        let files = staging.join("files");
        create(&files, 0o755)?;
        for (name, file) in &attachments.files {
            name.match_indices('/').try_for_each(|(at, _)| create(&files.join(&name[..at]), 0o755))?;
            write(&files.join(name), file)
                .with_context(|| format!("cannot write {name:?} in {}", self.root.display()))?;
        }
        if !attachments.logins.is_empty() {
            let directory = self.root.join(LOGINS).join(digest);
            create(&directory, 0o700)?;
            logins::install(&directory, &attachments.logins, &RootSettings::read())?;
            let files = Attachments { logins: BTreeMap::new(), ..attachments.clone() };
            write_atomic(&directory.join(FILES_DIGEST), files.digest().as_bytes(), MODE_PRIVATE)?;
        }
        write_atomic(&staging.join("digest"), digest.as_bytes(), MODE_PRIVATE)?;
        self.staged.insert(unit.to_owned(), digest.to_owned());
        Ok(())
    }

    /// Replaces the unit's directory, if files with this digest are staged.
    pub(super) fn activate(&mut self, unit: &str, digest: &String) -> anyhow::Result<()> {
        if self.staged.get(unit) != Some(digest) {
            return Ok(());
        }
        self.staged.remove(unit);
        let files_of = |digest: &str| fs::read(self.root.join(LOGINS).join(digest).join(FILES_DIGEST)).ok();
        let old = self.installed.get(unit).and_then(|old| files_of(old));
        // A container that keeps running with a new login has mounted the present files.
        let has_other_files = old.is_none() || old != files_of(digest);
        self.installed.remove(unit);
        let (directory, marker) = (self.root.join(unit), self.root.join(DIGESTS).join(unit));
        if has_other_files {
            // The digest is removed first and added last, so that a crash never leaves it next to other files.
            remove(&marker)?;
            remove(&directory)?;
        }
        for (name, target) in
            has_other_files.then_some(("files", directory)).into_iter().chain([("digest", marker)])
        {
            fs::rename(self.root.join(STAGED).join(unit).join(name), &target)
                .with_context(|| format!("cannot create {}", target.display()))?;
        }
        self.installed.insert(unit.to_owned(), digest.clone());
        Ok(())
    }

    /// Removes everything that belongs neither to an installed unit nor to an assigned version.
    pub(super) fn retain(&mut self, installed: &Digests, assigned: &Digests) -> anyhow::Result<()> {
        self.installed.retain(|unit, _| installed.contains_key(unit));
        self.staged.retain(|unit, digest| assigned.get(unit) == Some(digest));
        let sweep = |directory: &str, is_kept: &dyn Fn(&str) -> bool| {
            let directory = self.root.join(directory);
            let surplus = names_in(&directory).filter(|name| !is_kept(name));
            surplus.map(|name| remove(&directory.join(name))).collect::<Vec<_>>()
        };
        let results = [
            sweep(DIGESTS, &|name| self.installed.contains_key(name)),
            sweep("", &|name| installed.contains_key(name) || [STAGED, DIGESTS, LOGINS].contains(&name)),
            sweep(STAGED, &|name| self.staged.contains_key(name)),
            sweep(LOGINS, &|name| {
                self.installed.values().chain(self.staged.values()).any(|used| used == name)
            }),
        ];
        results.into_iter().flatten().collect()
    }

    /// Follows changes to root's own logins, which some registries renew every few hours.
    pub(super) fn refresh_logins(&mut self) -> anyhow::Result<()> {
        let directory = self.root.join(LOGINS);
        let digests: Vec<String> = names_in(&directory).collect();
        let current = (!digests.is_empty()).then(RootSettings::read);
        if let Some(settings) = current.as_ref().filter(|_| current != self.settings) {
            digests.iter().try_for_each(|digest| logins::refresh(&directory.join(digest), settings))?;
        }
        self.settings = current;
        Ok(())
    }
}

fn names_in(directory: &Path) -> impl Iterator<Item = String> + use<> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
}

fn create(directory: &Path, mode: u32) -> anyhow::Result<()> {
    ensure!(!directory.is_symlink(), "{} is a symbolic link; remove it", directory.display());
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created
        .and_then(|()| fs::set_permissions(directory, Permissions::from_mode(mode)))
        .with_context(|| format!("cannot create {}", directory.display()))
}

fn write(path: &Path, attached: &AttachedFile) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(MODE_PRIVATE).open(path)?;
    file.write_all(&attached.content.0)?;
    fchown(&file, Some(attached.owner), Some(attached.group))?;
    file.set_permissions(Permissions::from_mode(attached.mode))
}

fn remove(path: &Path) -> anyhow::Result<()> {
    let result = match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        _ => fs::remove_file(path),
    };
    result.with_context(|| format!("cannot remove {}", path.display()))
}

fn is_mounted(root: &Path) -> bool {
    let device = |path: &Path| path.symlink_metadata().ok().map(|found| found.dev());
    device(root).is_some_and(|own| Some(own) != root.parent().and_then(device))
}

/// Gives the directory its own file system, because `/run` is small and often forbids running programs.
pub(super) async fn mount(root: &Path) -> anyhow::Result<()> {
    if is_mounted(root) {
        return Ok(());
    }
    ensure!(
        names_in(&root.join(DIGESTS)).next().is_none(),
        "a mount would hide the files of installed units"
    );
    create(root, 0o700)?;
    let arguments = ["-t", "tmpfs", "-o", MOUNT_OPTIONS, "tmpfs", &root.to_string_lossy()];
    program::run("mount", &arguments, MOUNT_TIMEOUT).await.map(drop)
}

pub(super) async fn remove_all(root: &Path) -> anyhow::Result<()> {
    if is_mounted(root) {
        // Another mount namespace can keep the file system alive, so it is emptied first.
        names_in(root).try_for_each(|name| remove(&root.join(name)))?;
        program::run("umount", &["-l", &root.to_string_lossy()], MOUNT_TIMEOUT).await?;
    }
    remove(root)
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::schedule::attachments::{Content, Login};

    use super::*;

    const UNIT: &str = "web.service";

    fn stage(store: &mut FileStore, name: &str, content: &'static str) -> anyhow::Result<Digests> {
        let own = store.root.parent().unwrap().metadata()?;
        let file = AttachedFile {
            content: Content(content.into()),
            mode: 0o466,
            owner: own.uid(),
            group: own.gid(),
        };
        let files = [(name.to_owned(), file)].into();
        let attachments = Attachments { salt: "s".repeat(32).into(), files, ..Attachments::default() };
        store.stage(UNIT, &attachments.digest(), &attachments)?;
        Ok([(UNIT.to_owned(), attachments.digest())].into())
    }

    #[test]
    fn new_login_leaves_the_mounted_files_in_place() {
        let parent = tempfile::tempdir().unwrap();
        let (root, own) = (parent.path().join("files"), parent.path().metadata().unwrap());
        let mut store = FileStore::open(&root);
        let mut install = |content: &'static str, password: &str| {
            let file = AttachedFile {
                content: Content(content.into()),
                mode: 0o400,
                owner: own.uid(),
                group: own.gid(),
            };
            let attachments = Attachments {
                salt: "s".repeat(32).into(),
                files: [("env".to_owned(), file)].into(),
                logins: [(
                    "a.test".to_owned(),
                    Login { username: "a".to_owned(), password: password.into() },
                )]
                .into(),
            };
            store.stage(UNIT, &attachments.digest(), &attachments).unwrap();
            store.activate(UNIT, &attachments.digest()).unwrap();
            assert!(FileStore::open(&root).has(UNIT, &attachments.digest()));
        };
        install("old", "first");
        let mounted = File::open(root.join(UNIT).join("env")).unwrap();
        install("old", "second");
        assert_eq!(mounted.metadata().unwrap().nlink(), 1);
        install("new", "second");
        assert_eq!(fs::read(root.join(UNIT).join("env")).unwrap(), b"new");
    }

    #[test]
    fn files_survive_a_restart_and_change_only_with_the_installed_version() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("files");
        let path = root.join(UNIT).join("conf/env");
        let mut store = FileStore::open(&root);
        let old = stage(&mut store, "conf/env", "old").unwrap();
        store.activate(UNIT, &old[UNIT]).unwrap();
        let modes = path.ancestors().take(4).map(|part| part.metadata().unwrap().mode() & 0o777);
        assert_eq!(modes.collect::<Vec<_>>(), [0o466, 0o755, 0o755, 0o700]);
        let inode = path.metadata().unwrap().ino();

        let mut store = FileStore::open(&root);
        assert!(store.has(UNIT, &old[UNIT]));
        assert!(stage(&mut store, "../env", "outside").is_err());
        let new = stage(&mut store, "conf/env", "new").unwrap();
        store.activate(UNIT, &old[UNIT]).unwrap();
        store.retain(&old, &new).unwrap();
        assert_eq!((fs::read(&path).unwrap(), path.metadata().unwrap().ino()), (b"old".into(), inode));
        store.activate(UNIT, &new[UNIT]).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");

        stage(&mut store, "env", "leftover").unwrap();
        FileStore::open(&root).retain(&Digests::new(), &Digests::new()).unwrap();
        assert_eq!(names_in(&root).flat_map(|name| names_in(&root.join(name))).count(), 0);
    }
}
