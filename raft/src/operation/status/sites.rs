//! What a node knows about the two data centres of a cluster with a primary, and the operator's
//! confirmation that the primary may continue alone.

use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};

use qiang_engine::UnixMs;
use qiang_engine::sites::SiteMode;

use super::Reporter;
use crate::base::cluster::audit::Requester;
use crate::operation::lineage::LineageState;
use crate::operation::messages::SiteStatus;

/// An order that is unpaid for this long after its deadline is overdue. Normal expiry is faster.
const OVERDUE_AFTER_MS: u64 = 2_000;

/// An operator's confirmation. It is valid only while the leader waits for one, so it cannot apply
/// to a later outage.
#[derive(Debug, Default)]
pub(crate) struct Confirmation(Mutex<ConfirmationState>);

#[derive(Debug, Default)]
struct ConfirmationState {
    is_needed: bool,
    given_by: Option<Requester>,
}

impl Confirmation {
    pub fn set_needed(&self, is_needed: bool) {
        let mut state = self.lock();
        state.is_needed = is_needed;
        if !is_needed {
            state.given_by = None;
        }
    }

    /// Records the confirmation if one is needed. Returns whether it is.
    pub fn give(&self, requester: Requester) -> bool {
        let mut state = self.lock();
        state.given_by = state.is_needed.then_some(requester);
        state.is_needed
    }

    pub fn given(&self) -> Option<Requester> {
        self.lock().given_by.clone()
    }

    fn lock(&self) -> MutexGuard<'_, ConfirmationState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reporter {
    /// The deadline of the oldest overdue order in this node's replica.
    pub fn overdue_since(&self) -> Option<UnixMs> {
        let due_at = UnixMs(self.groups.shards.next_due_at.load(Ordering::Relaxed));
        (self.clock.now().ms_since(due_at) >= OVERDUE_AFTER_MS).then_some(due_at)
    }

    /// Whether a recovery or a restore has left this node's data centre without the other one. The
    /// sales log keeps the old mode until the new leader switches it. That mode must not be
    /// reported, because an operator would be advised to start the abandoned data centre.
    fn has_abandoned_other_dc(&self) -> bool {
        // Until this node learns the new generation, its desired state is the old one too.
        if self.lineage.read(LineageState::awaits_generation) {
            return true;
        }

        // The members of the sales group prove nothing. Before the recovery is recorded, the
        // reconciler may briefly add the abandoned nodes again.
        let cluster = self.groups.meta_state.borrow().cluster.clone();
        let has_one_dc = cluster.nodes.values().all(|member| member.info.dc == self.groups.info.dc);
        cluster.revision > 0 && has_one_dc && cluster.primary_dc().is_none()
    }

    /// This node's view of the data centres. `None` in a cluster without a primary.
    pub fn site_status(&self) -> Option<SiteStatus> {
        let status = self.site_status_in_log()?;
        if self.has_abandoned_other_dc() { None } else { Some(status) }
    }

    /// Like [`Reporter::site_status`], but with the mode that the sales log has, even if a recovery
    /// is about to end it. Commits follow that mode.
    pub(crate) fn site_status_in_log(&self) -> Option<SiteStatus> {
        let groups = &self.groups;
        let mode = groups.shards.sites.mode();
        if mode == SiteMode::Quorum {
            return None;
        }

        let silent_ms = groups
            .cluster()
            .nodes
            .into_iter()
            .filter(|(_, member)| member.info.dc != groups.info.dc)
            .filter_map(|(id, _)| groups.liveness.report(id).last_seen)
            .min()
            .and_then(|silence| u64::try_from(silence.as_millis()).ok());

        Some(SiteStatus {
            mode,
            needs_confirmation: self.confirmation.lock().is_needed,
            other_dc_seen_at: silent_ms.map(|ms| UnixMs(self.clock.now().0.saturating_sub(ms))),
        })
    }
}
