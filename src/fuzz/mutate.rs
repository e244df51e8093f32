//! A simple, deterministic and format-agnostic mutator for fuzz seeds.

/// Longest input in bytes; longer ones only take more time.
const INPUT_BYTES_MAX: usize = 4096;
/// Bytes with a special meaning for parsers.
const INTERESTING: [u8; 16] = *b"\x00\x01\x7f\x80\xff\"{}[],:/%\\\n";

/// Random numbers (`SplitMix64`), determined by the seed.
pub(super) struct Rng(pub(super) u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `end`, which must not be zero.
    pub(super) fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next() % end as u64).expect("the remainder fits in a usize")
    }
}

/// A copy of a random seed with one to eight changes.
pub(super) fn mutated(seeds: &[Vec<u8>], rng: &mut Rng) -> Vec<u8> {
    let mut bytes = seeds[rng.below(seeds.len())].clone();
    for _ in 0..=rng.below(8) {
        damage(&mut bytes, seeds, rng);
    }
    bytes.truncate(INPUT_BYTES_MAX);
    bytes
}

fn damage(bytes: &mut Vec<u8>, seeds: &[Vec<u8>], rng: &mut Rng) {
    let at = rng.below(bytes.len() + 1);
    let byte = bytes.get(at).copied().unwrap_or_default();
    let replacement = match rng.below(8) {
        0 => vec![byte ^ (1 << rng.below(8))],
        1 => vec![INTERESTING[rng.below(INTERESTING.len())]],
        2 => vec![byte.wrapping_add(1)],
        3 => Vec::new(),
        4 => vec![INTERESTING[rng.below(INTERESTING.len())], byte],
        5 => vec![byte; 1 + rng.below(64)],
        6 => {
            // Insert a part of any seed.
            let other = &seeds[rng.below(seeds.len())];
            let from = rng.below(other.len() + 1);
            other[from..(from + rng.below(64)).min(other.len())].to_vec()
        }
        _ => {
            bytes.truncate(at);
            return;
        }
    };
    let end = (at + 1).min(bytes.len());
    bytes.splice(at.min(end)..end, replacement);
}
