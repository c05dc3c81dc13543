//! Whether any node's memory is full, judged by this node's budget and the others' heartbeats.

use qiang_storage::node_number;

use super::groups::Groups;

impl Groups {
    /// Whether this node has no room for more orders.
    pub fn is_memory_full(&self) -> bool {
        self.shards.memory.status().is_some_and(|status| status.is_full)
    }

    /// Updates whether any node is full, and logs a change.
    pub fn check_for_full_nodes(&self) {
        let mut full_nodes = self.liveness.nodes_with_full_memory();
        if self.is_memory_full() {
            full_nodes.push(self.node_id);
        }

        let numbers: Vec<u64> = full_nodes.into_iter().map(node_number).collect();
        self.shards.memory.set_full_nodes(&numbers);
    }
}
