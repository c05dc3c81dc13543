//! Connects the [memory budget](crate::base::memory) to the node's settings and to its peers'
//! reports.

use std::collections::BTreeMap;

use qiang_storage::node_number;

use super::Node;
use crate::base::memory::{MemoryReading, MemoryStatus};

impl Node {
    /// Records how much memory the process uses. Without readings, this node is never full.
    pub fn record_memory(&self, reading: MemoryReading) {
        let caches_bytes = self.options().storage.memory_growth_bytes_max();
        self.groups().shards.memory.record(reading, caches_bytes);
        self.groups().check_for_full_nodes();
    }

    /// This node's memory, if it has been measured.
    pub fn memory_status(&self) -> Option<MemoryStatus> {
        self.groups().shards.memory.status()
    }

    /// Whether each node's memory is full, by node number. Another node is omitted if it has sent
    /// no recent heartbeat.
    pub fn memory_full_by_node(&self) -> BTreeMap<u64, bool> {
        let reports = self.groups().liveness.memory_reports();
        let own_report = (self.node_id(), self.groups().is_memory_full());
        reports
            .into_iter()
            .chain([own_report])
            .map(|(id, is_full)| (node_number(id), is_full))
            .collect()
    }
}
