//! Estimates the memory that a string needs, for the limits on requests and responses.

/// Overhead of a string in bytes: its header in memory, or its quotes and indentation in JSON.
const STRING_COST: usize = 24;

/// The length of the longest JSON escape, such as `\u003c`.
const ESCAPE_BYTES: usize = 6;

/// An upper estimate of the bytes that a string takes in memory or in a response.
pub fn cost_of(text: &str) -> usize {
    let is_escaped = |byte: &u8| matches!(byte, ..0x20 | b'"' | b'\\' | b'<' | b'>' | b'&');
    STRING_COST + text.len() + text.bytes().filter(is_escaped).count() * (ESCAPE_BYTES - 1)
}
