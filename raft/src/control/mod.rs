//! The control plane: administrative operations, and the tasks that move the cluster towards its
//! desired state.

pub mod acknowledged;
mod add_node;
mod admin;
pub mod audit;
pub mod disk_monitor;
pub mod divergence_monitor;
mod first_revision;
pub mod generations;
pub mod heartbeats;
pub mod leader_transfer;
mod log_comparison;
mod membership;
mod meta_leader;
mod new_history;
mod node_numbers;
mod node_replacement;
pub mod primary;
#[cfg(test)]
mod protocol_gate_tests;
mod quorum_loss;
pub mod reconcile;
pub mod recover;
pub mod upgrade;
pub mod witness;
