//! Reads one `MessagePack` value within limits. A decoded value takes about 40 times the memory of its shortest
//! encoding, so the number of values is limited as well as the number of bytes.

use std::io::{self, BufRead, Read as _};

use rmpv::Value as Packed;

const BYTES_MAX: u64 = 8 << 20;
/// More than fit into the JSON of the largest request that Consul accepts by default.
pub const VALUES_MAX: usize = 1 << 18;
const DEPTH_MAX: usize = 50;
/// No struct of Consul has more fields, so the keys of a larger map are users' data.
const FIELDS_MAX: usize = 32;

/// The reason why a value was not decoded. Each message continues a sentence about that value.
#[derive(Debug, thiserror::Error)]
pub enum PackedError {
    #[error("exceeds the limit of {} MiB", BYTES_MAX >> 20)]
    TooLong,
    #[error("exceeds the limit of {VALUES_MAX} values")]
    TooManyValues,
    #[error("exceeds the limit of {DEPTH_MAX} levels of nesting")]
    TooDeep,
    #[error("is damaged ({0})")]
    Damaged(#[from] io::Error),
}

/// Checks that the body of an import can be decoded in bounded memory.
pub fn check_encoding(mut body: &[u8]) -> Result<(), PackedError> {
    read(&mut body).map(drop)
}

/// Returns the next value and its encoded length.
pub(super) fn read(source: &mut dyn BufRead) -> Result<(Packed, usize), PackedError> {
    let (mut limited, mut values_left) = (source.take(BYTES_MAX), VALUES_MAX);
    match read_nested(&mut limited, &mut values_left, 0) {
        Ok(value) => Ok((value, usize::try_from(BYTES_MAX - limited.limit()).unwrap_or_default())),
        Err(_) if limited.limit() == 0 => Err(PackedError::TooLong),
        Err(error) => Err(error),
    }
}

/// rmpv cannot limit the length of arrays and maps, so it decodes only the other values.
fn read_nested(
    source: &mut impl BufRead,
    values_left: &mut usize,
    depth: usize,
) -> Result<Packed, PackedError> {
    let (is_map, short_length, length_bytes) = match source.fill_buf()?.first() {
        Some(marker @ 0x80..=0x9f) => (*marker < 0x90, marker & 0xf, 0),
        Some(marker @ (0xdc | 0xde)) => (*marker == 0xde, 0, 2),
        Some(marker @ (0xdd | 0xdf)) => (*marker == 0xdf, 0, 4),
        _ => return Ok(rmpv::decode::read_value(source).map_err(io::Error::other)?),
    };
    if depth == DEPTH_MAX {
        return Err(PackedError::TooDeep);
    }
    source.consume(1);
    let mut length = [0, 0, 0, short_length];
    source.read_exact(&mut length[4 - length_bytes..])?;
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    let values = if is_map { length.saturating_mul(2) } else { length };
    *values_left = values_left.checked_sub(values).ok_or(PackedError::TooManyValues)?;
    let mut next = || read_nested(source, values_left, depth + 1);
    if is_map {
        (0..length).map(|_| Ok((next()?, next()?))).collect::<Result<_, _>>().map(Packed::Map)
    } else {
        (0..length).map(|_| next()).collect::<Result<_, _>>().map(Packed::Array)
    }
}

/// The number of elements in all lists and large maps of a value.
pub(super) fn elements(value: &Packed) -> usize {
    match value {
        Packed::Array(items) => items.iter().map(|item| 1 + elements(item)).sum(),
        Packed::Map(fields) => {
            fields.iter().map(|(_, item)| usize::from(fields.len() > FIELDS_MAX) + elements(item)).sum()
        }
        _ => 0,
    }
}
