//! Finds configuration files and reads them.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use corediscover_host::files;
use corediscover_model::installation::TEMPLATES_FOLDER;

use super::dialect::Dialect;
use super::file::parse_file;
use super::fragment::Fragment;

/// Largest configuration file in bytes; guards against a wrong path, such as a log or a device.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The names that are read from a folder. Consul, too, takes no capitals.
const EXTENSIONS: [&str; 2] = ["json", "hcl"];

/// Reads files and folders; later files take precedence. From a folder it reads `*.json` and `*.hcl` in alphabetical
/// order, or all files if `dialect` is given. `dialect` also applies to files with other extensions; its default is
/// JSON.
///
/// # Errors
/// If a file cannot be read or is invalid; names the file.
pub fn read_paths(paths: &[PathBuf], dialect: Option<Dialect>) -> anyhow::Result<Fragment> {
    let mut merged = Fragment::default();
    for path in paths {
        if path.is_dir() {
            for file in files_of(path)? {
                merged = merged.merge(read_entry(&file, dialect)?);
            }
        } else {
            merged = merged.merge(read_file(path, dialect)?);
        }
    }
    Ok(merged)
}

/// Reads one entry of a configuration directory, or skips it with a warning.
pub(super) fn read_entry(file: &Path, dialect: Option<Dialect>) -> anyhow::Result<Fragment> {
    match reason_to_skip(file, dialect) {
        None => read_file(file, dialect),
        // Editors and Kubernetes keep files of their own there.
        Some(_) if is_hidden(file) || is_of_templates(file) => Ok(Fragment::default()),
        Some(reason) => {
            let warnings = vec![format!("{} is not read: {reason}", file.display())];
            Ok(Fragment { warnings, ..Fragment::default() })
        }
    }
}

pub(super) fn files_of(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let read = || -> std::io::Result<Vec<PathBuf>> {
        std::fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path())).collect()
    };
    let mut files = read().with_context(|| format!("cannot read the folder {}", folder.display()))?;
    files.sort();
    Ok(files)
}

fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Whether it is the folder that `corediscover-template.service` reads, which stands beside the agent's files.
fn is_of_templates(path: &Path) -> bool {
    path.is_dir() && path.file_name() == Path::new(TEMPLATES_FOLDER).file_name()
}

fn reason_to_skip(path: &Path, dialect: Option<Dialect>) -> Option<&'static str> {
    let has_extension = || path.extension().is_some_and(|own| EXTENSIONS.iter().any(|known| own == *known));
    if path.is_dir() {
        Some("it is a folder; give it a -config-dir of its own")
    } else if dialect.is_some() || has_extension() {
        None
    } else {
        Some("only names that end in .json or .hcl are read")
    }
}

fn read_file(path: &Path, dialect: Option<Dialect>) -> anyhow::Result<Fragment> {
    let size = std::fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?.len();
    if size > FILE_BYTES_MAX {
        bail!("{} has {size} bytes; a configuration file may have {FILE_BYTES_MAX}", path.display());
    }
    let text = files::read_text(path)?;
    let dialect = dialect.or(Dialect::of(path)).unwrap_or(Dialect::Json);
    parse_file(&path.display().to_string(), dialect, &text)
}
