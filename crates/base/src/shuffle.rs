//! Deterministic, seeded shuffling and sampling.

use std::collections::BTreeMap;

/// Fisher–Yates shuffle. All orders are equally likely; the seed determines the result.
pub fn shuffle<T>(items: &mut [T], mut seed: u64) {
    for last in (1..items.len()).rev() {
        items.swap(last, pick(&mut seed, last));
    }
}

/// Yields the numbers below `count` in random order. Unlike with [`shuffle`], the cost depends only on how many are taken.
pub fn sample(count: usize, mut seed: u64) -> impl Iterator<Item = usize> {
    // The positions whose item a Fisher–Yates shuffle would have replaced so far.
    let mut moved = BTreeMap::new();
    (0..count).rev().map(move |last| {
        let picked = pick(&mut seed, last);
        let replacement = moved.get(&last).copied().unwrap_or(last);
        moved.insert(picked, replacement).unwrap_or(picked)
    })
}

/// A uniform number in `0..=last`, from the generator `SplitMix64`.
fn pick(state: &mut u64, last: usize) -> usize {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut bits = *state;
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^= bits >> 31;
    // The high half of bits × (last + 1) is uniform below last + 1.
    usize::try_from((u128::from(bits) * (last as u128 + 1)) >> 64).unwrap_or(last)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{sample, shuffle};

    #[test]
    fn every_order_is_possible() {
        let orders: BTreeSet<[u8; 3]> = (0..200)
            .map(|seed| {
                let mut items = [1, 2, 3];
                shuffle(&mut items, seed);
                assert!(sample(3, seed).map(|at| [1, 2, 3][at]).eq(items.into_iter().rev()));
                items
            })
            .collect();
        assert_eq!(orders.len(), 6);
    }
}
