//! Reserves a node number for each joining node until that node is added to the cluster.
//!
//! Invariant: two addresses never hold the same number. Reservations are kept in memory only, so
//! they are not a guarantee. Adding a node checks again that its number is free.

use std::collections::VecDeque;

use qiang_storage::node_number;

use crate::base::cluster::desired_state::{Cluster, NODES_MAX};

/// Peer addresses with their reserved numbers, oldest first. Holds at most `NODES_MAX` entries.
#[derive(Debug, Default)]
pub struct NumberReservations(VecDeque<(String, u64)>);

impl NumberReservations {
    /// Returns the number for the node at `address`. `local_node_id` is the id of the node that
    /// received the request. A known address gets its previous number, because the node there is
    /// retrying or has lost its disk. Any other address gets the lowest free number.
    pub fn number_for(&mut self, address: &str, cluster: &Cluster, local_node_id: u64) -> u64 {
        let member = cluster.nodes.iter().find(|(_, member)| member.info.peer_address == address);
        if let Some((id, _)) = member {
            return node_number(*id);
        }

        let is_taken =
            |number: u64| number == node_number(local_node_id) || cluster.find(number).is_ok();
        self.0.retain(|(_, number)| !is_taken(*number));
        if let Some((_, number)) = self.0.iter().find(|(holder, _)| holder == address) {
            return *number;
        }

        let mut number = 1;
        while is_taken(number)
            || self.0.iter().any(|(_, reserved_number)| *reserved_number == number)
        {
            number += 1;
        }

        if self.0.len() == NODES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((address.to_owned(), number));
        number
    }
}

#[cfg(test)]
mod tests {
    use qiang_storage::new_node_id;

    use super::*;
    use crate::base::cluster::member::{Duty, Member, NodeInfo};

    /// A cluster of nodes with these numbers, each at the address `member-<number>`.
    fn cluster_of(numbers: &[u64]) -> Cluster {
        let member = |number: &u64| {
            let info = NodeInfo { peer_address: format!("member-{number}"), ..NodeInfo::default() };
            let (id, duty) = (new_node_id(*number, 7).unwrap(), Duty::Serves);
            (id, Member { info, duty })
        };
        Cluster { nodes: numbers.iter().map(member).collect(), ..Cluster::default() }
    }

    #[test]
    fn each_address_gets_the_lowest_free_number_and_keeps_it() {
        let (mut number_reservations, cluster) =
            (NumberReservations::default(), cluster_of(&[2, 4]));
        let asking = ["a", "b", "a", "member-4", "c"];
        let given = asking.map(|address| number_reservations.number_for(address, &cluster, 2));
        assert_eq!(given, [1, 3, 1, 4, 5]);
    }

    #[test]
    fn a_reservation_is_dropped_when_another_node_joins_with_its_number() {
        let mut number_reservations = NumberReservations::default();
        assert_eq!(number_reservations.number_for("a", &cluster_of(&[1]), 1), 2);
        assert_eq!(number_reservations.number_for("a", &cluster_of(&[1, 2]), 1), 3);
    }

    #[test]
    fn a_node_that_knows_no_cluster_does_not_give_its_own_number_away() {
        let given = NumberReservations::default().number_for("a", &Cluster::default(), 1);
        assert_eq!(given, 2);
    }

    #[test]
    fn the_oldest_reservation_is_evicted_at_the_limit() {
        let (mut number_reservations, cluster) = (NumberReservations::default(), cluster_of(&[1]));
        for address in 0..=NODES_MAX {
            number_reservations.number_for(&address.to_string(), &cluster, 1);
        }
        assert_eq!(number_reservations.number_for("late", &cluster, 1), 2);
        assert_eq!(number_reservations.0.len(), NODES_MAX);
    }
}
