//! Reads and writes the snapshot files of `/v1/snapshot`. As in Consul, a snapshot is a gzipped tar archive
//! of three files.
//!
//! `state.bin` is the whole catalog, `meta.json` describes it, and `SHA256SUMS` has the checksums of both.
//! Consul's own snapshots are converted while they are read.

mod archive;

use std::io;

use bytes::Bytes;
use corediscover_catalog::state::{Catalog, Depth, SnapshotError};
use flate2::Compression;
use flate2::write::GzEncoder;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::import::{self, Report};

/// The version of this file format.
const VERSION: u32 = 1;

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";

/// The metadata of a snapshot (`meta.json`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Meta {
    /// The snapshot ID, in the form `TERM-INDEX-MILLISECONDS`.
    #[serde(rename = "ID")]
    pub id: String,
    /// Size of the catalog in bytes.
    #[serde(default)]
    pub size: u64,
    /// Raft index of the last change in the snapshot.
    pub index: u64,
    /// Raft term in which the snapshot was taken.
    pub term: u64,
    /// Version of the file format.
    pub version: u32,
}

/// A snapshot that has been read and verified.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    pub meta: Meta,
    /// The encoded catalog.
    pub state: Bytes,
    /// The decoded catalog.
    pub catalog: Catalog,
    /// Set if Consul wrote the file.
    pub consul: Option<Report>,
}

/// The reason why a file cannot be restored as a snapshot. The first variants use Consul's messages.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotFileError {
    /// Not gzip data, or truncated.
    #[error("failed to decompress snapshot: {0}")]
    Compression(String),
    /// Not an archive with the three files.
    #[error("failed to read snapshot file: {0}")]
    Archive(String),
    /// A file in the archive is larger than its limit.
    #[error("failed to read snapshot file: {name} is {size} bytes, but the limit is {limit}")]
    TooLarge {
        /// The name of the file.
        name: &'static str,
        /// Its size according to its header.
        size: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// A newer version wrote the catalog.
    #[error(transparent)]
    TooNew(SnapshotError),
    /// The archive is intact, but another program wrote it.
    #[error("the snapshot does not contain a corediscover catalog or the state of a Consul cluster")]
    Foreign,
}

impl Meta {
    /// Creates the metadata for the encoded catalog `state`; `millis` is the Unix time in milliseconds.
    pub fn new(state: &[u8], index: u64, term: u64, millis: u128) -> Self {
        Self {
            id: format!("{term}-{index}-{millis}"),
            size: state.len() as u64,
            index,
            term,
            version: VERSION,
        }
    }
}

/// Builds a snapshot file from a catalog encoded by [`Catalog::to_bytes`].
///
/// # Errors
/// Fails only if encoding fails, which would be a bug.
pub fn write(meta: &Meta, state: &[u8]) -> io::Result<Vec<u8>> {
    let meta = serde_json::to_vec(meta)?;
    let sums = format!("{}  {META}\n{}  {STATE}\n", sum(&meta), sum(state));
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, content) in [(META, &meta[..]), (STATE, state), (SUMS, sums.as_bytes())] {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        archive.append_data(&mut header, name, content)?;
    }
    archive.into_inner()?.finish()
}

/// Reads and fully verifies a snapshot file.
///
/// # Errors
/// Fails if the file is damaged, or was written by another program or a newer version.
pub fn read(bytes: &[u8]) -> Result<SnapshotFile, SnapshotFileError> {
    let (meta, size) = verify(bytes)?;
    if archive::is_from_consul(bytes)? {
        return convert(meta, bytes);
    }
    let state = archive::state(bytes, size)?;
    let catalog = Catalog::from_bytes(&state).map_err(undecodable)?;
    Ok(SnapshotFile { meta, state: state.into(), catalog, consul: None })
}

/// Checks the archive and its checksums, without decoding the catalog.
pub fn check_archive(bytes: &[u8]) -> Result<(), SnapshotFileError> {
    verify(bytes).map(drop)
}

fn convert(meta: Meta, bytes: &[u8]) -> Result<SnapshotFile, SnapshotFileError> {
    let state = archive::state_reader(bytes)?;
    check_memory(state.limit())?;
    let (catalog, report) = import::convert(io::BufReader::new(state)).map_err(unreadable)?;
    let state = catalog.to_bytes(Depth::Full).map_err(unreadable)?;
    Ok(SnapshotFile { meta, state: state.into(), catalog, consul: Some(report) })
}

/// Fails if the system refuses the memory for a large catalog and its encoding. A later refusal would abort the process.
fn check_memory(state_bytes: u64) -> Result<(), SnapshotFileError> {
    const LARGE_BYTES: u64 = 128 << 20;
    let (needed, mut trial) = (usize::try_from(3 * state_bytes).unwrap_or(usize::MAX), Vec::<u8>::new());
    if state_bytes > LARGE_BYTES && std::hint::black_box(&mut trial).try_reserve_exact(needed).is_err() {
        return Err(SnapshotFileError::Archive(format!(
            "converting {STATE} needs {} MiB of memory, which exceeds the limit of this process or machine",
            needed >> 20
        )));
    }
    Ok(())
}

fn unreadable(error: impl std::error::Error) -> SnapshotFileError {
    SnapshotFileError::Archive(error.to_string())
}

/// A snapshot that has been verified, and that takes no memory besides the compressed file.
#[derive(Debug)]
pub struct PackedSnapshot {
    pub meta: Meta,
    /// The protocol version of the catalog.
    pub protocol: u32,
    /// Set if Consul wrote the file.
    pub consul: Option<Report>,
    file: Bytes,
}

impl PackedSnapshot {
    /// Verifies a file as [`read`] does.
    pub fn verify(file: Bytes) -> Result<Self, SnapshotFileError> {
        let (meta, _) = verify(&file)?;
        if archive::is_from_consul(&file)? {
            let SnapshotFile { meta, state, catalog, consul } = convert(meta, &file)?;
            let file = write(&meta, &state).map_err(unreadable)?.into();
            return Ok(Self { meta, protocol: catalog.protocol(), consul, file });
        }
        let mut state = io::BufReader::new(archive::state_reader(&file)?);
        let protocol = Catalog::from_reader(&mut state).map_err(undecodable)?.protocol();
        Ok(Self { meta, protocol, consul: None, file })
    }

    /// The encoded catalog. The reader's limit is the number of bytes that are left.
    pub fn state(&self) -> Result<io::Take<impl io::Read>, SnapshotFileError> {
        archive::state_reader(&self.file)
    }
}

/// Returns the metadata and the size of the catalog. This first pass does not keep the catalog, so a corrupt or
/// unrelated file costs almost no memory.
fn verify(bytes: &[u8]) -> Result<(Meta, u64), SnapshotFileError> {
    let (meta, size) = archive::verify(bytes)?;
    let broken = |error| SnapshotFileError::Archive(format!("{META}: {error}"));
    Ok((serde_json::from_slice(&meta).map_err(broken)?, size))
}

fn undecodable(error: SnapshotError) -> SnapshotFileError {
    match error {
        SnapshotError::TooNew { .. } => SnapshotFileError::TooNew(error),
        _ => SnapshotFileError::Foreign,
    }
}

fn sum(content: &[u8]) -> String {
    hex(digest(&SHA256, content).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(any(test, feature = "testing"))]
fn decompress(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut unpacked = Vec::new();
    io::copy(&mut flate2::read::GzDecoder::new(bytes), &mut unpacked)?;
    Ok(unpacked)
}

/// Fuzz target for `corediscover::fuzz`: any file that can be read must survive a write/read round trip.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    if let Ok(file) = read(bytes) {
        let written = write(&file.meta, &file.state).expect("a snapshot can be written");
        let again = read(&written).expect("a written snapshot can be read back");
        assert_eq!((again.meta, again.state), (file.meta, file.state));
    }
    // Mutations of a compressed file rarely get past its checksum, so also fuzz the uncompressed parser.
    drop(archive::verify_unpacked(bytes));
}

/// A snapshot fixture that was created with `tar` and `gzip`.
#[cfg(any(test, feature = "testing"))]
const STORED: &[u8] = include_bytes!("../../../../tests/fixtures/snapshot/form-1.snap");

/// A snapshot that Consul 1.7.3 has saved.
#[cfg(any(test, feature = "testing"))]
pub(crate) const CONSUL: &[u8] = include_bytes!("../../../../tests/fixtures/consul-1.7.3/cluster.snap");

/// Fuzz target for Consul's `state.bin`: the converted catalog must be restorable.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz_consul(state: &[u8]) {
    if let Ok((catalog, _)) = import::convert(state) {
        let encoded = catalog.to_bytes(Depth::Full).expect("a catalog can be encoded");
        let decoded = Catalog::from_bytes(&encoded).expect("an encoded catalog can be decoded");
        assert_eq!((decoded.kv_count(), decoded.node_count()), (catalog.kv_count(), catalog.node_count()));
    }
}

/// Returns a `state.bin` for each record type in the fixture, because the whole file is too long for a fuzzer.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz_consul_seeds() -> Vec<Vec<u8>> {
    let state = archive::state(CONSUL, 0).expect("the fixture is valid");
    let mut rest = &state[..];
    // The byte for a record's type is also a `MessagePack` integer.
    let mut next = || {
        let before = rest;
        rmpv::decode::read_value(&mut rest).ok().map(|_| &before[..before.len() - rest.len()])
    };
    let header = next().unwrap_or_default();
    let mut seeds = std::collections::BTreeMap::new();
    while let Some((number, record)) = next().zip(next()) {
        let seed: &mut Vec<u8> = seeds.entry(number).or_insert_with(|| header.to_vec());
        if seed.len() < 2048 {
            seed.extend([number, record].concat());
        }
    }
    seeds.into_values().collect()
}

/// Returns a valid snapshot file and its uncompressed archive.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz_seeds() -> Vec<Vec<u8>> {
    vec![STORED.to_vec(), decompress(STORED).expect("the fixture is valid gzip")]
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::state::{Catalog, Depth};

    use super::{Meta, STORED, SnapshotFileError, decompress, read, write};

    #[test]
    fn snapshot_round_trips_and_any_corruption_is_detected() {
        let mut catalog = Catalog::default();
        catalog.skip_to(82);
        let state = catalog.to_bytes(Depth::Full).unwrap();
        let meta = Meta::new(&state, 82, 2, 1_608_000_000_000);
        assert_eq!(meta.id, "2-82-1608000000000");
        let file = write(&meta, &state).unwrap();
        let found = read(&file).unwrap();
        assert_eq!((found.meta, &found.state[..], found.catalog), (meta, &state[..], catalog));
        for length in 0..file.len() {
            assert!(read(&file[..length]).is_err(), "the first {length} bytes");
        }
        // The first ten bytes are gzip header fields, most of which are ignored.
        for at in 10..file.len() {
            let mut bad = file.clone();
            bad[at] ^= 0x10;
            // The last bits of the compressed stream may be padding.
            let is_noticed = read(&bad).map_or(true, |found| found.state == state);
            assert!(is_noticed, "byte {at}");
        }
    }

    #[test]
    fn existing_snapshot_fixture_remains_readable() {
        let file = read(STORED).unwrap();
        assert_eq!((file.meta.index, file.meta.version, file.catalog.node_count()), (1, 1, 1));
    }

    #[test]
    fn non_snapshots_are_rejected_with_the_cause() {
        for (bytes, want) in [
            (&b""[..], "failed to decompress snapshot: EOF"),
            (
                &STORED.repeat(2),
                "failed to decompress snapshot: the file contains several snapshots; use only one of them",
            ),
            (b"garbage\n", "failed to decompress snapshot: unexpected EOF"),
            (b"a text that is long enough", "failed to decompress snapshot: gzip: invalid header"),
        ] {
            assert_eq!(read(bytes).unwrap_err().to_string(), want);
        }
        let foreign = write(&Meta::new(b"\x03raft", 5, 2, 0), b"\x03raft").unwrap();
        assert!(matches!(read(&foreign), Err(SnapshotFileError::Foreign)));
        assert!(decompress(&foreign).unwrap().starts_with(b"meta.json\0"));
    }
}
