//! Reads an attached file or directory, and stops as soon as it exceeds a limit.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use corediscover_base::size;
use corediscover_catalog::schedule::attachments::{
    AttachedFile, Attachments, BYTES_MAX, Content, FILES_MAX, check_file_name,
};
use corediscover_host::hint::fault;

use crate::model::attach::declarations::FileDeclaration;

/// Adds the file at `path`, or the files below it.
pub(super) fn add(
    attachments: &mut Attachments,
    path: &Path,
    declaration: &FileDeclaration,
) -> anyhow::Result<()> {
    Walk { attachments, declaration, ancestors: Vec::new() }.visit(path, &declaration.name)
}

/// Every directory must contain a file, so the limits for files and their names also limit the walk.
struct Walk<'a> {
    attachments: &'a mut Attachments,
    declaration: &'a FileDeclaration,
    /// The canonical paths of the open directories, beginning with the declared one.
    ancestors: Vec<PathBuf>,
}

impl Walk<'_> {
    fn visit(&mut self, path: &Path, name: &str) -> anyhow::Result<()> {
        check_file_name(name).map_err(|reason| refusal(path, "has an unusable name", &reason))?;
        let metadata = fs::metadata(path).map_err(|error| unreadable(path, &error))?;
        // Opening a FIFO would block.
        if !metadata.is_file() && !metadata.is_dir() {
            return Err(refusal(path, "is a FIFO, socket or device", "attach regular files or directories"));
        }
        let target = path.canonicalize().map_err(|error| unreadable(path, &error))?;
        if self.ancestors.first().is_some_and(|root| !target.starts_with(root)) {
            let advice = "remove the link, and attach its target on a line of its own with name=";
            return Err(refusal(path, "is a link that leads outside the attached directory", advice));
        }
        if self.ancestors.contains(&target) {
            return Err(refusal(path, "is a link to a directory that contains it", "remove the link"));
        }
        if metadata.is_file() {
            return self.read_file(path, name, metadata.permissions().mode() & 0o111 != 0);
        }
        self.ancestors.push(target);
        self.read_directory(path, name)?;
        self.ancestors.pop();
        Ok(())
    }

    fn read_directory(&mut self, path: &Path, name: &str) -> anyhow::Result<()> {
        let before = self.attachments.files.len();
        for entry in fs::read_dir(path).map_err(|error| unreadable(path, &error))? {
            let entry = entry.map_err(|error| unreadable(path, &error))?;
            let Ok(child) = entry.file_name().into_string() else {
                return Err(refusal(&entry.path(), "has a name that is not UTF-8", "rename it"));
            };
            self.visit(&entry.path(), &format!("{name}/{child}"))?;
        }
        if self.attachments.files.len() == before {
            let advice = "remove it or put a file into it. For data that the unit writes, use a volume";
            return Err(refusal(path, "is an empty directory", advice));
        }
        Ok(())
    }

    fn read_file(&mut self, path: &Path, name: &str, is_executable: bool) -> anyhow::Result<()> {
        if self.attachments.files.contains_key(name) {
            return Err(fault(format!("two files have the name {name:?}"), "give one of them another name="));
        }
        let room = BYTES_MAX.saturating_sub(self.attachments.bytes() + name.len());
        let mut content = Vec::new();
        File::open(path)
            .and_then(|file| file.take(room as u64 + 1).read_to_end(&mut content))
            .map_err(|error| unreadable(path, &error))?;
        if content.len() > room || self.attachments.files.len() >= FILES_MAX {
            let total = size::format(BYTES_MAX as u64);
            let reason =
                format!("exceeds a unit's limit of {FILES_MAX} attached files with {total} in total");
            return Err(refusal(path, &reason, "put the files that are not secret into the image"));
        }
        let FileDeclaration { mode, owner, group, .. } = *self.declaration;
        let mode = mode.unwrap_or(if is_executable { 0o555 } else { 0o444 });
        let file = AttachedFile { content: Content(content.into()), mode, owner, group };
        self.attachments.files.insert(name.to_owned(), file);
        Ok(())
    }
}

fn refusal(path: &Path, reason: &str, advice: &str) -> anyhow::Error {
    fault(format!("{} {reason}", path.display()), advice)
}

fn unreadable(path: &Path, error: &io::Error) -> anyhow::Error {
    let advice = if error.kind() == io::ErrorKind::PermissionDenied {
        "make it readable for the user who runs this command"
    } else if path.is_symlink() {
        "it is a broken link: correct or remove it"
    } else {
        "give a path on this machine, relative to the unit file, without variables or patterns"
    };
    fault(format!("cannot read {}: {error}", path.display()), advice)
}
