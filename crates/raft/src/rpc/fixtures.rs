//! Reads the recorded messages of earlier releases from `tests/fixtures`.

use bytes::Bytes;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures");

/// The recorded bytes of a message that was introduced in protocol version `protocol`.
pub fn recorded_by(protocol: u32, name: &str) -> Bytes {
    let path = format!("{FIXTURES}/protocol-{protocol}/{name}");
    Bytes::from(std::fs::read(&path).unwrap_or_else(|error| panic!("{path}: {error}")))
}
