//! The state machine of the meta group, which publishes the committed meta state.

use std::io;

use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchSender;
use openraft::type_config::alias::PayloadOf;

use crate::base::cluster::state::{EntryOutcome, MetaCommand, MetaState};
use crate::base::runtime::watch;
use crate::replication::log::types::TypeConfig;

/// Applies the meta group's entries to the meta state.
pub struct MetaMachine {
    state: MetaState,
    /// The state that readers see. After the group restarts, `state` is rebuilt by replay. It is
    /// published again only when it is at least as new as the published state.
    published: watch::Sender<MetaState>,
}

impl MetaMachine {
    pub fn new(published: watch::Sender<MetaState>) -> Self {
        MetaMachine { state: MetaState::default(), published }
    }

    /// Applies a committed entry.
    pub fn apply(
        &mut self,
        index: u64,
        payload: PayloadOf<TypeConfig>,
    ) -> io::Result<EntryOutcome> {
        let EntryPayload::Normal(payload) = payload else {
            return Ok(EntryOutcome::Done(index));
        };
        let outcome = self.state.execute(MetaCommand::decode(index, &payload.0)?);
        self.publish();
        Ok(outcome)
    }

    /// Replaces the state with that of a snapshot.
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
            let is_changed = is_newer && state != published;
            if is_changed {
                *published = state.clone();
            }
            is_changed
        });
    }
}
