//! A cache of the encoded bodies of large listings, valid until their index changes.
//!
//! It has one entry for each listing, so nothing needs to be evicted.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;

/// A listing of a whole table.
#[derive(Debug, Clone, Copy)]
pub(super) enum Listing {
    Services = 0,
    Nodes = 1,
    Checks = 2,
}

/// The number of [`Listing`] variants.
const LISTINGS: usize = 3;

#[derive(Debug)]
struct Body {
    index: u64,
    bytes: Bytes,
}

/// The cached bodies.
#[derive(Debug, Default)]
pub(super) struct Listings {
    bodies: [ArcSwapOption<Body>; LISTINGS],
}

impl Listings {
    /// The cached body of a listing, if it has this index.
    pub(super) fn kept(&self, listing: Listing, index: u64) -> Option<Bytes> {
        let body = self.bodies[listing as usize].load();
        body.as_ref().filter(|body| body.index == index).map(|body| body.bytes.clone())
    }

    /// Returns the body of a listing at `index`, encoding it on a cache miss.
    pub(super) fn get(&self, listing: Listing, index: u64, encode: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        if let Some(bytes) = self.kept(listing, index) {
            return bytes;
        }
        let mut out = Vec::new();
        encode(&mut out);
        let bytes = Bytes::from(out);
        self.bodies[listing as usize].store(Some(Arc::new(Body { index, bytes: bytes.clone() })));
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::{Listing, Listings};

    #[test]
    fn a_body_is_encoded_once_per_index() {
        let listings = Listings::default();
        let mut count = 0;
        for (index, want) in [(5, 1), (5, 1), (6, 2), (5, 3)] {
            let body = listings.get(Listing::Nodes, index, |out| {
                count += 1;
                out.push(b'0' + u8::try_from(index).unwrap());
            });
            assert_eq!(body, index.to_string().as_bytes());
            assert_eq!(count, want);
        }
        assert_eq!(listings.get(Listing::Services, 6, |out| out.push(b'x')), "x");
    }
}
