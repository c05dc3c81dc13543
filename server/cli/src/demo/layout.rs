//! Which data centre each node of a demo is in.
//!
//! Invariant: without three zones, a node's data centre is the same as in every earlier release, so
//! the data of an earlier demo can be reused.

use qiang_raft::WITNESS_DC;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Layout {
    pub(super) nodes: u16,
    /// Whether the last node is a witness, in a zone of its own.
    pub(super) has_three_zones: bool,
}

impl Layout {
    /// The data centre of the `number`th node, from 1. The first half of the nodes besides the
    /// witness is in `a`, and the rest is in `b`.
    pub(super) fn dc_of(self, number: u16) -> &'static str {
        let in_a_or_b = self.nodes - u16::from(self.has_three_zones);
        if number <= in_a_or_b.div_ceil(2) {
            "a"
        } else if number <= in_a_or_b {
            "b"
        } else {
            WITNESS_DC
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dcs(nodes: u16, has_three_zones: bool) -> Vec<&'static str> {
        let layout = Layout { nodes, has_three_zones };
        (1..=nodes).map(|number| layout.dc_of(number)).collect()
    }

    #[test]
    fn the_first_half_of_the_nodes_is_in_dc_a_and_the_rest_in_b() {
        let found = [1, 2, 3, 4, 5].map(|nodes| dcs(nodes, false).concat());
        assert_eq!(found, ["a", "ab", "aab", "aabb", "aaabb"]);
    }

    #[test]
    fn three_zones_have_one_witness_and_equally_many_nodes_in_a_and_b() {
        assert_eq!(dcs(3, true), ["a", "b", "witness"]);
        assert_eq!(dcs(5, true), ["a", "a", "b", "b", "witness"]);
    }
}
