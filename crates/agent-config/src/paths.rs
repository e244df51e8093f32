//! Finds configuration files and reads them.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use corediscover_base::installation::TEMPLATES_FOLDER;
use corediscover_host::files;

use crate::dialect::Dialect;
use crate::file::parse_file;
use crate::fragment::Fragment;

/// Largest configuration file in bytes; guards against a wrong path, such as a log or a device.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Extensions of the files that are read from a directory. As in Consul, they must be lower case.
const EXTENSIONS: [&str; 2] = ["json", "hcl"];

/// Reads files and directories; later files take precedence. From a directory it reads `*.json` and `*.hcl`
/// in alphabetical order, or all files if `dialect` is given. `dialect` overrides the extension. Files with
/// an unknown extension default to JSON.
///
/// # Errors
/// Fails if a file cannot be read or is invalid. The error names the file.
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
        // No warning: editors and Kubernetes create hidden files in the directory.
        Some(_) if is_hidden(file) || is_of_templates(file) => Ok(Fragment::default()),
        Some(reason) => {
            let warnings = vec![format!("skipping {}: {reason}", file.display())];
            Ok(Fragment { warnings, ..Fragment::default() })
        }
    }
}

pub(super) fn files_of(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let read = || -> std::io::Result<Vec<PathBuf>> {
        std::fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path())).collect()
    };
    let mut files = read().with_context(|| format!("cannot read the directory {}", dir.display()))?;
    files.sort();
    Ok(files)
}

fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Whether `path` is the templates directory of `corediscover-template.service`, which lies inside the
/// agent's configuration directory.
fn is_of_templates(path: &Path) -> bool {
    path.is_dir() && path.file_name() == Path::new(TEMPLATES_FOLDER).file_name()
}

fn reason_to_skip(path: &Path, dialect: Option<Dialect>) -> Option<&'static str> {
    let has_extension = || path.extension().is_some_and(|own| EXTENSIONS.iter().any(|known| own == *known));
    if path.is_dir() {
        Some("it is a directory; pass it with another --config-dir to load it")
    } else if dialect.is_some() || has_extension() {
        None
    } else {
        Some("the file name must end in .json or .hcl")
    }
}

fn read_file(path: &Path, dialect: Option<Dialect>) -> anyhow::Result<Fragment> {
    let size = std::fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?.len();
    if size > FILE_BYTES_MAX {
        bail!("{} is too large: {size} bytes, but the limit is {FILE_BYTES_MAX}", path.display());
    }
    // A pipe or a device reports no size.
    let text = files::read_text_at_most(path, FILE_BYTES_MAX)?;
    let dialect = dialect.or(Dialect::of(path)).unwrap_or(Dialect::Json);
    parse_file(&path.display().to_string(), dialect, &text)
}
