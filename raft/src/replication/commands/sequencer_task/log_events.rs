//! Passes the log's events to the sequencer, in order.
//!
//! Invariant: Raft keeps running while a snapshot is installed or the shards are reset. That work
//! grows with the state.

use std::sync::atomic::Ordering;

use qiang_engine::sequencer::{Sequencer, SequencerAction};
use qiang_engine::{Fatal, Replica};
use rand::RngExt;
use tokio::time::Instant;

use super::{SequencerTask, new_sequencer};
use crate::base::runtime::{Random, blocking_in_place};
use crate::replication::log::types::LogId;
use crate::replication::mailbox::LogEvent;
use crate::replication::mailbox::command_list::ReplySender;

impl SequencerTask {
    /// Handles the queued log events. Returns whether there were any.
    pub(super) async fn handle_log_events(
        &mut self,
        sequencer: &mut Sequencer<ReplySender>,
    ) -> Result<bool, Fatal> {
        let mut had_events = false;
        // Consecutive change sets are passed together, so that the actors get one large job.
        let mut change_sets = Vec::new();

        for _ in 0..self.events_max {
            let Some(event) = self.group.mailbox.take_log() else {
                break;
            };
            had_events = true;

            // Apply the collected change sets before any other event, to keep the log's order.
            if !matches!(event, LogEvent::ChangeSet { .. }) {
                sequencer.handle_change_sets(&std::mem::take(&mut change_sets))?;
            }

            self.group.record_event(&event);
            match event {
                LogEvent::ChangeSet { index, bytes } => change_sets.push((index, bytes)),
                LogEvent::Blank { index, leader } => {
                    self.handle_blank_entry(sequencer, index, leader)?;
                }
                LogEvent::Switch { index, switch } => sequencer.handle_switch(index, *switch),
                LogEvent::Deposed => sequencer.handle_deposed()?,
                LogEvent::Other { index } => sequencer.handle_other(index),
                LogEvent::Unload { freed } => {
                    self.unload(sequencer).await?;
                    drop(freed);
                }
                LogEvent::Snapshot { index, replica } => {
                    blocking_in_place(|| self.install_snapshot(sequencer, index, *replica)).await?;
                }
                LogEvent::Refused { change_set_id } => sequencer.handle_refused(change_set_id)?,
                LogEvent::Unknown { change_set_id } => sequencer.handle_unknown(change_set_id),
                LogEvent::Reset => self.reset(sequencer).await,
            }
        }

        sequencer.handle_change_sets(&change_sets)?;
        Ok(had_events)
    }

    /// Frees the shards. Until the snapshot is installed, readers see the last published state.
    async fn unload(&mut self, sequencer: &mut Sequencer<ReplySender>) -> Result<(), Fatal> {
        // Finish the earlier entries, so that their replies do not wait for the snapshot.
        self.group.publish_leader_term(None);
        self.group.publish(sequencer, false);
        sequencer.take_actions(&mut self.actions);
        self.apply_actions();

        blocking_in_place(|| {
            sequencer.unload()?;
            drop(sequencer.take_discarded());
            Ok(())
        })
        .await
    }

    /// Replaces the shards and publishes all their promotions. The applied index is published only
    /// afterwards, so the node does not report that it has caught up while promotions are missing.
    fn install_snapshot(
        &mut self,
        sequencer: &mut Sequencer<ReplySender>,
        index: u64,
        replica: Replica,
    ) -> Result<(), Fatal> {
        self.group.publish_leader_term(None);
        sequencer.handle_snapshot(index, replica)?;
        sequencer.take_actions(&mut self.actions);
        self.apply_actions();
        Ok(())
    }

    /// Handles a committed no-op entry. If this node proposed the entry as leader, the sequencer
    /// starts to accept writes. If the sequencer already accepts writes in that term, the entry is
    /// ignored, because the pending change sets can still be committed.
    pub(super) fn handle_blank_entry(
        &mut self,
        sequencer: &mut Sequencer<ReplySender>,
        index: u64,
        leader: Option<LogId>,
    ) -> Result<(), Fatal> {
        let current_leader_id = self.leadership.map(|leadership| leadership.leader_id);
        if sequencer.deciding()
            && leader.is_some()
            && leader.map(|blank| blank.leader_id) == current_leader_id
        {
            sequencer.handle_other(index);
            return Ok(());
        }

        self.leadership = leader;
        self.leadership_began_at = Instant::now();
        sequencer.handle_blank(index, leader.map(|_| Random.random_range(1..=u64::MAX)))
    }

    /// Resets the sequencer to an empty state, after the group was stopped on this node. Commands
    /// that are waiting for a commit get `outcome_unknown`.
    pub(super) async fn reset(&mut self, sequencer: &mut Sequencer<ReplySender>) {
        let old_sequencer = std::mem::replace(sequencer, new_sequencer(&self.group));
        self.leadership = None;
        self.group.set_stopped(None);
        self.group.read_view_index.store(0, Ordering::Release);
        self.group.revealed_index.store(0, Ordering::Release);

        // Publish the empty state first, because the group may restart while the old one is freed.
        self.group.publish_leader_term(None);
        self.group.publish(sequencer, false);

        blocking_in_place(|| {
            self.context.read_view.clear();
            let mut actions = old_sequencer.abandon();
            // Updates of the old shards must not reach the cleared read view.
            actions.retain(|action| !matches!(action, SequencerAction::Publish(_)));
            self.actions.extend(actions);
        })
        .await;
    }
}
