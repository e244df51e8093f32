//! A deterministic, seeded shuffle.

/// Fisher–Yates shuffle with `SplitMix64`. All orders are equally likely; the seed determines the result.
pub fn shuffle<T>(items: &mut [T], seed: u64) {
    let mut state = seed;
    for last in (1..items.len()).rev() {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = state;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^= bits >> 31;
        // The high half of bits × (last + 1) is uniform below last + 1.
        let pick = (u128::from(bits) * (last as u128 + 1)) >> 64;
        items.swap(last, usize::try_from(pick).unwrap_or(last));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::shuffle;

    #[test]
    fn every_order_is_possible() {
        let orders: BTreeSet<[u8; 3]> = (0..200)
            .map(|seed| {
                let mut items = [1, 2, 3];
                shuffle(&mut items, seed);
                items
            })
            .collect();
        assert_eq!(orders.len(), 6);
    }
}
