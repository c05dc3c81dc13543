//! The cluster's own state as it is committed, and where this node shows it.

use std::io;

use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchSender;

use crate::cluster::member::NodeInfo;
use crate::cluster::state::{EntryOutcome, MetaCommand, MetaState};
use crate::log::types::Payload;
use crate::runtime::watch;

/// The cluster's own state as the meta group's entries change it.
pub struct MetaMachine {
    state: MetaState,
    /// Where it is shown. A group that is started again shows it only once it is as far as before.
    published: watch::Sender<MetaState>,
}

impl MetaMachine {
    pub fn new(published: watch::Sender<MetaState>) -> Self {
        MetaMachine {
            state: MetaState::default(),
            published,
        }
    }

    /// Carries out a committed entry.
    pub fn apply(
        &mut self,
        index: u64,
        payload: EntryPayload<Payload, u64, NodeInfo>,
    ) -> io::Result<EntryOutcome> {
        let EntryPayload::Normal(payload) = payload else {
            return Ok(EntryOutcome::Done(index));
        };
        let outcome = self.state.execute(MetaCommand::decode(index, &payload.0)?);
        self.publish();
        Ok(outcome)
    }

    /// Takes over the state in a snapshot.
    pub fn replace(&mut self, state: MetaState) {
        self.state = state;
        self.publish();
    }

    fn publish(&self) {
        let state = &self.state;
        self.published.send_if_modified(|published| {
            let is_newer = state.config_version() >= published.config_version()
                && state.cluster.revision >= published.cluster.revision
                && state.protocol >= published.protocol;
            let changes = is_newer && state != published;
            if changes {
                *published = state.clone();
            }
            changes
        });
    }
}
