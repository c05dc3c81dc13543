//! Flows over all nodes: a log is read as far as it goes, and then another's.
//!
//! Invariant: what is given out has no gap, and ends early only with an error. Whoever is asked for
//! what another lacks has the next entry, so every step goes further.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::flows::reader::{FIRST_ENTRY, Flow, FlowError, FlowQuery, Page, before};
use crate::node::Node;
use crate::node::messages::ShardRequest;
use crate::peer::rpc::MessageKind;

/// How long another node may take beyond what a reader is willing to wait.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// The history that flows belong to: for as long as it stays, a cursor names the same flow.
    pub fn history(&self) -> String {
        self.store().identity().history().to_owned()
    }

    /// Flows, as [`Node::flows`] reads them, and their history, if that is the one that is `known`.
    pub async fn flows_of_history(
        &self,
        known: Option<&str>,
        query: FlowQuery,
        stop: impl Fn() -> bool,
    ) -> Result<(String, Vec<Flow>), FlowError> {
        let history = self.history();
        if known.is_some_and(|known| known != history) {
            return Err(FlowError::OtherHistory { history });
        }
        let flows = self.flows(query, stop).await?;
        // A recovery that has begun another one meanwhile may have come before these flows or
        // after.
        if self.history() == history {
            Ok((history, flows))
        } else {
            Err(FlowError::Unavailable)
        }
    }

    /// Flows of a shard, those after the cursor 0 from the oldest that are left
    /// on any node that can be asked.
    pub async fn flows(
        &self,
        query: FlowQuery,
        stop: impl Fn() -> bool,
    ) -> Result<Vec<Flow>, FlowError> {
        // What it has may have ended long ago, and would look as if nothing had followed.
        if self.groups().peers.credentials().exclusion().is_some() {
            return Err(FlowError::Unavailable);
        }
        if query.after > 0 {
            return self.flows_after(query, &stop).await;
        }
        let from = |after| FlowQuery {
            after,
            ..query.clone()
        };
        match self.flows_after(from(before(FIRST_ENTRY)), &stop).await {
            Err(
                FlowError::Forgotten { oldest }
                | FlowError::NodeUnreachable {
                    oldest: Some(oldest),
                    ..
                },
            ) => self.flows_after(from(oldest), &stop).await,
            answer => answer,
        }
    }

    /// Flows from this node's log as far as it goes, and from another's where it has a gap.
    async fn flows_after(
        &self,
        query: FlowQuery,
        stop: impl Fn() -> bool,
    ) -> Result<Vec<Flow>, FlowError> {
        let reader = self.flow_reader(query.shard)?;
        if !self.groups().shards.is_alive() {
            return self.remote_flows(query).await;
        }
        let Page { mut flows, gap } = match reader.query(&query, stop).await {
            Err(own @ FlowError::Forgotten { .. }) => {
                let elsewhere = self.remote_flows(query).await;
                return elsewhere.map_err(|other| own.or(other));
            }
            page => page?,
        };
        let Some(gap) = gap else { return Ok(flows) };
        let rest = FlowQuery {
            after: query.after.max(before(gap)),
            limit: query.limit - flows.len(),
            wait: if flows.is_empty() {
                query.wait
            } else {
                Duration::ZERO
            },
            ..query
        };
        // Fewer would look as if there were no more.
        let later = self.remote_flows(rest).await;
        // Retention may have passed the place where one log went on for several.
        let own = || reader.start(before(gap)).err();
        let failed = |other| own().unwrap_or(FlowError::Unavailable).or(other);
        flows.extend(later.map_err(failed)?);
        Ok(flows)
    }

    /// Flows for a node that lacks the next of them, if this node's log has it.
    pub(crate) async fn local_flows(&self, query: FlowQuery) -> Result<Vec<Flow>, FlowError> {
        let reader = self.flow_reader(query.shard)?;
        let hosted = self.groups().shards.is_alive();
        if hosted && reader.has_entry_after(query.after)? {
            return self.flows_after(query, || self.is_draining()).await;
        }
        // What a node that has just started has in its log and has not applied
        // yet, nobody may take for deleted.
        Err(if reader.may_have_after(query.after) {
            let (node, oldest) = (self.node_id(), None);
            FlowError::NodeUnreachable { node, oldest }
        } else {
            FlowError::Unavailable
        })
    }

    /// The other nodes that may have flows: those that should have it by the cluster's
    /// document, and those that are in its group, for the document may be ahead of the group, or
    /// not have come to this node yet.
    pub(crate) fn candidate_nodes(&self) -> BTreeSet<u64> {
        let cluster = self.cluster();
        let mut nodes: BTreeSet<u64> = cluster.voters().iter().copied().collect();
        self.groups().shards.with_metrics(|metrics| {
            let members = metrics.membership_config.nodes();
            nodes.extend(members.map(|(id, _)| *id));
        });
        nodes.remove(&self.node_id());
        nodes
    }

    /// Flows of a shard of which this node lacks the next.
    async fn remote_flows(&self, query: FlowQuery) -> Result<Vec<Flow>, FlowError> {
        let timeout = query.wait + REQUEST_TIMEOUT;
        let mut failure = FlowError::Unavailable;
        for node in self.candidate_nodes() {
            let request = ShardRequest::Flows {
                query: query.clone(),
            };
            let response = self
                .call_node::<Result<Vec<Flow>, FlowError>>(
                    node,
                    MessageKind::Shard,
                    &request,
                    timeout,
                )
                .await;
            let oldest = None;
            failure = match response {
                Ok(Ok(flows)) => return Ok(flows),
                Ok(Err(error)) => failure.or(error),
                Err(_) => failure.or(FlowError::NodeUnreachable { node, oldest }),
            };
        }
        Err(failure)
    }
}
