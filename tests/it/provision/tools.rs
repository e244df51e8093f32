//! Runs the programs that read generated files.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

/// Only Debian's own Python can import the modules of Debian's cloud-init.
pub(super) const PYTHON: &str = "/usr/bin/python3";

/// Runs a program from a Debian package; `package` is named in the error if it is missing.
#[track_caller]
pub(super) fn run(command: &mut Command, package: &str) -> Output {
    let name = command.get_program().to_string_lossy().into_owned();
    command.output().unwrap_or_else(|error| panic!("cannot run {name} (Debian package {package}): {error}"))
}

pub(super) fn put(dir: &Path, name: &str, text: &str) -> std::path::PathBuf {
    let path = dir.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    write_atomic(&path, text.as_bytes(), MODE_PUBLIC).unwrap();
    path
}
