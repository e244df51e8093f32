//! The binaries that the server offers, at most one for each architecture.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::bail;
use corediscover_base::architecture::Architecture;

use super::{Program, Snapshot};

/// The served binaries. A file of unknown architecture can only be served alone, and then to all machines.
#[derive(Debug)]
pub struct Programs {
    /// The binary at the paths that name no architecture.
    first: Program,
    others: Vec<Program>,
}

impl Programs {
    /// Reads the first binary.
    ///
    /// # Errors
    /// If the file cannot be served.
    pub fn open(path: PathBuf) -> anyhow::Result<Self> {
        Ok(Self { first: Program::open(path)?, others: Vec::new() })
    }

    /// Adds the binary for another architecture.
    ///
    /// # Errors
    /// If the file cannot be served, if an architecture is unknown, or if two files have the same architecture.
    pub fn add(&mut self, path: PathBuf) -> anyhow::Result<()> {
        self.first.architecture()?;
        let program = Program::open(path)?;
        let architecture = program.architecture()?;
        if let Some(known) = self.of(architecture) {
            bail!(
                "{} and {} are both binaries for {architecture}",
                known.path().display(),
                program.path().display()
            );
        }
        self.others.push(program);
        Ok(())
    }

    /// Whether machines of `architecture` would get no binary.
    pub fn lacks(&self, architecture: Architecture) -> bool {
        self.first.architecture().is_ok() && self.of(architecture).is_none()
    }

    pub(crate) fn first(&self) -> &Program {
        &self.first
    }

    pub(crate) fn of(&self, architecture: Architecture) -> Option<&Program> {
        self.all().find(|program| program.architecture().is_ok_and(|found| found == architecture))
    }

    fn all(&self) -> impl Iterator<Item = &Program> {
        std::iter::once(&self.first).chain(&self.others)
    }

    /// The current digest for each architecture; empty if the architecture of the only file is unknown.
    pub(crate) fn digests(&self) -> anyhow::Result<BTreeMap<Architecture, String>> {
        let mut digests = BTreeMap::new();
        for program in self.all() {
            if let Ok(architecture) = program.architecture() {
                digests.insert(architecture, program.look()?.digest.to_string());
            }
        }
        Ok(digests)
    }

    /// Finds the version with this digest. A missing file does not prevent the download of the other binaries.
    pub(crate) fn with_digest(&self, digest: &str) -> anyhow::Result<Option<Snapshot>> {
        let mut result = Ok(None);
        for program in self.all() {
            match program.with_digest(digest) {
                Ok(Some(snapshot)) => return Ok(Some(snapshot)),
                Ok(None) => (),
                Err(error) => result = Err(error),
            }
        }
        result
    }
}
