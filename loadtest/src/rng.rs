//! A seeded pseudorandom number generator.
//!
//! Invariant: a seed gives the same numbers on every machine and with every library version, so a
//! run can be reproduced. General-purpose generators guarantee this only within one version.

/// `SplitMix64` (Steele, Lea, Flood: Fast splittable pseudorandom number generators, 2014).
#[derive(Debug, Clone)]
pub struct SeededRng(u64);

impl SeededRng {
    /// Creates the independent stream number `stream` of `seed`.
    pub fn new(seed: u64, stream: u64) -> Self {
        // Mix the stream number, so that one stream is not the continuation of another.
        Self(mix(seed ^ mix(stream.wrapping_add(1))))
    }

    /// The next number.
    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// A number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        // Take the high half of the product. The bias is negligible for bounds far below 2^64.
        ((u128::from(self.number()) * u128::from(bound)) >> 64) as u64
    }
}

fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_the_same_numbers_always() {
        let mut rng = SeededRng::new(1, 0);
        let first: Vec<u64> = (0..4).map(|_| rng.below(1000)).collect();
        let mut again = SeededRng::new(1, 0);
        assert_eq!(first, (0..4).map(|_| again.below(1000)).collect::<Vec<_>>());
        let mut other = SeededRng::new(1, 1);
        assert_ne!(first, (0..4).map(|_| other.below(1000)).collect::<Vec<_>>());
    }

    #[test]
    fn numbers_fill_their_range() {
        let mut rng = SeededRng::new(7, 7);
        let mut seen = [false; 10];
        for _ in 0..1000 {
            seen[rng.below(10) as usize] = true;
        }
        assert_eq!(seen, [true; 10]);
    }
}
