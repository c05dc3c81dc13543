//! Keeps buyers out until the operator has taken over. After a restore or a forced recovery, the
//! cluster may lack paid orders, and would sell their units again. The sequencer refuses buyers
//! too, but cannot tell them why.
//!
//! Invariant: a node that does not know yet whether its cluster waits changes no order.

// The leader refuses buyers too, because a grab may have been in flight since before a recovery.

use qiang_api::Problem;
use qiang_api::request::RECOVERY_HEADER;
use qiang_raft::{AWAITS_TAKE_OVER, TakeOver};

use super::Sale;
use crate::auth::{ClientIdentity, Intent, Permission};

/// The wait lasts minutes. This delay exceeds the libraries' timeouts, so they fail at once.
const RETRY_AFTER_MS: u64 = 30_000;

impl Sale {
    /// Checks that this client may change orders now.
    ///
    /// # Errors
    /// 503 until the take-over. A recovery without the role `admin` gets 403, also afterwards:
    /// consumers may skip a change that is marked as recovered, and repeat one that is not.
    #[inline]
    pub(crate) fn check_take_over(
        &self,
        identity: &ClientIdentity,
        intent: Intent,
    ) -> Result<(), Problem> {
        match (self.service.node().take_over(), intent) {
            (TakeOver::NotAwaited, Intent::Sale) => Ok(()),
            (TakeOver::Unknown, _) => Err(Problem::unavailable()),
            (_, Intent::Recovery) => Ok(identity.check(Permission::Administer)?),
            (TakeOver::Awaited, Intent::Sale) => Err(awaits_take_over()),
        }
    }
}

#[cold]
fn awaits_take_over() -> Problem {
    let detail = format!(
        "{AWAITS_TAKE_OVER}. Until then, only an admin can change orders, with `--recovery` or the \
         header `{RECOVERY_HEADER}: true`; nothing was done"
    );
    Problem::unavailable_because(detail).with_retry_after_ms(RETRY_AFTER_MS)
}
