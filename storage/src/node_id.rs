//! Node ids and node numbers. Raft and the peers identify a node by its id. Operators use its
//! number, which is embedded in the id.
//!
//! Invariant: no two data directories of a cluster have the same id. A node that lost its disk
//! therefore returns as a new node that has acknowledged nothing and never voted. It may reuse its
//! number.

/// The bit that marks a generated id. An id without it equals the node number. A node has such a
/// plain id if it bootstrapped its cluster, or joined before ids were generated.
const IS_GENERATED: u64 = 1 << 63;

/// The number of random low bits in a generated id.
const RANDOM_BITS: u32 = 31;

/// Generates the id for the new data directory of a joining node, from its number and a random
/// value. Returns `None` if the number does not fit in 32 bits.
#[must_use]
pub fn new_node_id(number: u64, random: u64) -> Option<u64> {
    let number = u64::from(u32::try_from(number).ok()?);
    Some(IS_GENERATED | number << RANDOM_BITS | random & ((1 << RANDOM_BITS) - 1))
}

#[must_use]
pub fn node_number(id: u64) -> u64 {
    if id & IS_GENERATED == 0 { id } else { (id & !IS_GENERATED) >> RANDOM_BITS }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_id_contains_the_node_number() {
        for number in [1, 7, u64::from(u32::MAX)] {
            let ids = [0, 1, u64::MAX].map(|random| new_node_id(number, random).unwrap());
            assert_eq!(ids.map(node_number), [number; 3]);
            assert!(ids[0] != ids[1] && ids[1] != ids[2]);
        }
        let long = 202_612_230_001;
        assert_eq!((new_node_id(long, 1), node_number(long)), (None, long));
    }
}
