//! A small deterministic pseudo-random number generator: the same seed gives the same run.

/// `SplitMix64` (Steele, Lea, Flood 2014). Not cryptographically secure.
#[derive(Debug, Clone)]
pub struct Rng(u64);

/// The generator's increment: 2^64 divided by the golden ratio.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// Mixes all bits of `value` into all bits of the result.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// A string hash that is the same on every machine.
pub fn scatter(text: &str) -> u64 {
    text.bytes().fold(0, |sum, byte| mix(sum.wrapping_add(STEP).wrapping_add(u64::from(byte))))
}

/// A hash of a member (by the [`scatter`]ed name) and its incarnation.
pub fn fingerprint(place: u64, incarnation: u64) -> u64 {
    mix(place ^ mix(incarnation.wrapping_add(STEP)))
}

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(STEP);
        mix(self.0)
    }

    /// A random number in `0..end`; 0 when `end` is 0.
    pub fn below(&mut self, end: usize) -> usize {
        let end = u64::try_from(end).unwrap_or(u64::MAX);
        if end == 0 { 0 } else { usize::try_from(self.next_u64() % end).unwrap_or(0) }
    }

    /// A random number in `0.0..1.0`.
    pub fn fraction(&mut self) -> f64 {
        let bits = u32::try_from(self.next_u64() >> 32).unwrap_or(0);
        f64::from(bits) / (f64::from(u32::MAX) + 1.0)
    }

    /// Puts `items` into a random order.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            let other = self.below(last + 1);
            items.swap(last, other);
        }
    }

    /// Picks up to `count` distinct items with a partial Fisher-Yates shuffle.
    pub fn choose<'a, T>(&mut self, items: &'a [T], count: usize) -> Vec<&'a T> {
        let mut chosen = Vec::with_capacity(count);
        // The swaps so far, as (position, item). All other items are in their original position.
        let mut moved: Vec<(usize, usize)> = Vec::new();
        for place in 0..count.min(items.len()) {
            let other = place + self.below(items.len() - place);
            let now_at = |wanted| {
                let last = moved.iter().rev().find(|(place, _)| *place == wanted);
                last.map_or(wanted, |(_, item)| *item)
            };
            let (here, there) = (now_at(place), now_at(other));
            moved.push((other, here));
            chosen.push(&items[there]);
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::Rng;

    #[test]
    fn choose_returns_the_prefix_of_a_shuffle() {
        for (seed, length, count) in [(1, 0, 3), (2, 1, 3), (3, 3, 3), (4, 5, 9), (5, 900, 3), (6, 40, 35)] {
            let mut items: Vec<usize> = (0..length).collect();
            let mut rng = Rng::new(seed);
            let chosen: Vec<usize> = rng.choose(&items.clone(), count).into_iter().copied().collect();
            let mut rng = Rng::new(seed);
            for place in 0..count.min(length) {
                let other = place + rng.below(length - place);
                items.swap(place, other);
            }
            items.truncate(count);
            assert_eq!(chosen, items, "{count} of {length}");
        }
    }
}
