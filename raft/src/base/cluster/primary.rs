//! The primary data centre in the desired state, and the rules for choosing it.
//!
//! Invariant: a cluster with a primary has no witness, and the primary has a node that may vote.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use qiang_engine::codec::Since;
use qiang_storage::node_number;
use serde::{Deserialize, Serialize};

use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::member::{Member, WITNESS_DC};
use crate::base::cluster::placement::VOTERS_PER_DC;

/// The default of [`Primary::timeout_ms`]. It outlasts an election and a burst of lost packets, and
/// it is half of the client libraries' timeout.
pub const PRIMARY_TIMEOUT_MS_DEFAULT: u64 = 5_000;

/// The valid values of [`Primary::timeout_ms`]. A shorter one would mistake a slow disk for an
/// outage.
pub const PRIMARY_TIMEOUT_MS: RangeInclusive<u64> = 1_000..=600_000;

/// The data centre that holds a majority of the voters, and may continue alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Primary {
    pub dc: String,
    /// How long the other data centre may store nothing before the primary continues alone.
    pub timeout_ms: u64,
}

/// Why a change was rejected for the sake of the primary.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PrimaryRefusal {
    #[error(
        "a primary data centre and a witness exclude each other: first remove the witness with `qiang raft remove-node {}`",
        node_number(*.0)
    )]
    HasWitness(u64),
    #[error(
        "a primary data centre and a witness exclude each other: first run `qiang raft primary --none`"
    )]
    AddsWitness,
    #[error(
        "a primary needs {VOTERS_PER_DC} reachable nodes that may vote, and data centre {dc:?} has {found}"
    )]
    TooSmall { dc: String, found: usize },
    #[error("a primary needs a second data centre: first add a node outside {0:?}")]
    NoOtherDc(String),
    #[error(
        "node {} is the last node of the primary data centre that may vote: first make the other data centre primary, or run `qiang raft primary --none`",
        node_number(*.0)
    )]
    LastNode(u64),
    #[error(
        "without node {}, the primary data centre would have one node, whose failure would stop all sales: first add another node there or make the other data centre primary, or use --force",
        node_number(*.0)
    )]
    LeavesOneNode(u64),
}

impl Cluster {
    /// The name of the primary data centre, if there is one.
    pub fn primary_dc(&self) -> Option<&str> {
        self.primary.0.as_ref().map(|primary| primary.dc.as_str())
    }

    /// The primary's timeout, or the default if there is no primary.
    pub fn primary_timeout_ms(&self) -> u64 {
        self.primary.0.as_ref().map_or(PRIMARY_TIMEOUT_MS_DEFAULT, |primary| primary.timeout_ms)
    }

    /// Makes `dc` the primary, which then also leads. Without `timeout_ms`, the timeout stays.
    pub(super) fn set_primary(
        &mut self,
        dc: &str,
        timeout_ms: Option<u64>,
        alive: &BTreeSet<u64>,
    ) -> Result<(), PrimaryRefusal> {
        if let Some((id, _)) = self.nodes.iter().find(|(_, member)| member.is_witness()) {
            return Err(PrimaryRefusal::HasWitness(*id));
        }

        let dc = dc.to_owned();
        // The timeout of the current primary may be changed in any state of the cluster.
        if self.primary_dc() != Some(&dc) {
            let found = self.may_vote_in(&dc).intersection(alive).count();
            if found < VOTERS_PER_DC {
                return Err(PrimaryRefusal::TooSmall { dc, found });
            }

            let has_other_dc =
                self.nodes.values().filter(|member| member.info.dc != dc).any(Member::may_vote);
            if !has_other_dc {
                return Err(PrimaryRefusal::NoOtherDc(dc));
            }

            self.preferred_dc.clone_from(&dc);
        }

        let timeout_ms = timeout_ms.unwrap_or(self.primary_timeout_ms());
        self.primary = Since(Some(Primary { dc, timeout_ms }));
        Ok(())
    }

    /// Checks that a node of data centre `dc` may join.
    pub(super) fn check_primary_admits(&self, dc: &str) -> Result<(), PrimaryRefusal> {
        if dc == WITNESS_DC && self.primary.0.is_some() {
            return Err(PrimaryRefusal::AddsWitness);
        }
        Ok(())
    }

    /// Checks that the primary can do without the node `leaving`.
    pub(super) fn check_primary_spares(
        &self,
        leaving: u64,
        force: bool,
    ) -> Result<(), PrimaryRefusal> {
        let nodes_left = self
            .primary_dc()
            .map(|dc| self.may_vote_in(dc))
            .filter(|nodes| nodes.contains(&leaving))
            .map(|nodes| nodes.len() - 1);
        match nodes_left {
            Some(0) => Err(PrimaryRefusal::LastNode(leaving)),
            Some(1) if !force => Err(PrimaryRefusal::LeavesOneNode(leaving)),
            _ => Ok(()),
        }
    }

    fn may_vote_in(&self, dc: &str) -> BTreeSet<u64> {
        self.nodes
            .iter()
            .filter(|(_, member)| member.info.dc == dc && member.may_vote())
            .map(|(id, _)| *id)
            .collect()
    }
}
