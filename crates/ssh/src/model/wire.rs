//! Borrows strings from SSH keys and messages (RFC 4251 section 5). The decoder of `ssh_key` only returns copies.

use ssh_key::encoding::Decoder;

/// Reads the next string. `decoder` must have been created from `input`.
pub(super) fn bytes<'a>(decoder: &mut Decoder<&[u8]>, input: &'a [u8]) -> Option<&'a [u8]> {
    let length = decoder.drain_prefixed().ok()?;
    let end = input.len() - decoder.remaining_len();
    input.get(end - length..end)
}

/// Like [`bytes()`], for a string that must be UTF-8.
pub(super) fn text<'a>(decoder: &mut Decoder<&[u8]>, input: &'a [u8]) -> Option<&'a str> {
    std::str::from_utf8(bytes(decoder, input)?).ok()
}
