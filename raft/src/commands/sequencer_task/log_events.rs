//! Passes the log's events to the sequencer, in order.

use std::sync::atomic::Ordering;

use qiang_engine::Fatal;
use qiang_engine::sequencer::Sequencer;
use rand::RngExt;

use super::{SequencerTask, new_sequencer};
use crate::log::types::LogId;
use crate::mailbox::LogEvent;
use crate::mailbox::command_list::ReplySender;
use crate::runtime::Random;

impl SequencerTask {
    /// Handles the queued log events. Returns whether there were any.
    pub(super) fn handle_log_events(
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
            self.group.record_event(&event);
            if !matches!(event, LogEvent::ChangeSet { .. }) {
                sequencer.handle_change_sets(&std::mem::take(&mut change_sets))?;
            }
            match event {
                LogEvent::ChangeSet { index, bytes } => change_sets.push((index, bytes)),
                LogEvent::Blank { index, leader } => {
                    self.handle_blank_entry(sequencer, index, leader)?;
                }
                LogEvent::Other { index } => sequencer.handle_other(index),
                LogEvent::Snapshot { index, replica } => {
                    sequencer.handle_snapshot(index, *replica)?;
                }
                LogEvent::Refused { change_set_id } => sequencer.handle_refused(change_set_id)?,
                LogEvent::Unknown { change_set_id } => sequencer.handle_unknown(change_set_id),
                LogEvent::Reset => self.reset(sequencer),
            }
        }
        sequencer.handle_change_sets(&change_sets)?;
        Ok(had_events)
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
        let known = self.leadership.map(|known| known.leader_id);
        if sequencer.deciding() && leader.is_some() && leader.map(|blank| blank.leader_id) == known
        {
            sequencer.handle_other(index);
            return Ok(());
        }
        self.leadership = leader;
        sequencer.handle_blank(index, leader.map(|_| Random.random_range(1..=u64::MAX)))
    }

    /// Resets the sequencer to an empty state, after the group was stopped on this node. Commands
    /// that are waiting for a commit get `outcome_unknown`.
    pub(super) fn reset(&mut self, sequencer: &mut Sequencer<ReplySender>) {
        let old = std::mem::replace(sequencer, new_sequencer(&self.group));
        self.actions.extend(old.abandon());
        self.leadership = None;
        self.group.set_stopped(None);
        self.group.read_view_index.store(0, Ordering::Release);
        self.group.revealed_index.store(0, Ordering::Release);
        self.context.read_view.clear();
    }
}
