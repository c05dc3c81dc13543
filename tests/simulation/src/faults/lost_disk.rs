//! The loss of a disk, during other faults. The machine gets an empty disk and rejoins with the
//! same node number and address.
//!
//! Invariant: no second disk is lost before the cluster has all its voters again.

use std::sync::Arc;

use qiang_raft::runtime::{Random, random_u64};
use qiang_storage::{new_node_id, node_number};
use rand::RngExt;

use super::Faults;
use super::lost_data_centre::join_all;
use crate::checks::invariants::InvariantChecker;
use crate::sim::Sim;

impl Faults {
    /// Loses one machine's disk, and returns when that machine is a member again.
    pub async fn lose_disk(
        &mut self,
        sim: &Arc<Sim>,
        checker: &mut InvariantChecker,
    ) -> Result<(), String> {
        // Temporary nodes would interfere with this join.
        let others_join = std::mem::replace(&mut self.others_join, false);
        let place = Random.random_range(0..self.machines.len());
        let (lost, dc) = self.machines.remove(place);
        let number = node_number(lost);
        sim.trace.note(format_args!("{number} loses its disk"));
        self.clear_faults(lost);
        sim.remove_machine(lost);
        let id = new_node_id(number, random_u64()).expect("machines have small numbers");
        let (first, _) = self.any_machine();
        let operator = sim.clone();
        let joining = async move { join_all(&operator, first, &[(id, dc)]).await };
        self.inject_until(sim, checker, joining).await?;
        self.machines.push((id, dc));
        self.others_join = others_join;
        Ok(())
    }
}
