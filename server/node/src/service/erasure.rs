//! Erases a buyer, step by step.
//!
//! Invariant: the steps keep no state. After a crash or a timeout, the client continues by
//! repeating the request.

use qiang_engine::command::ErasureStep;
use qiang_engine::erasure::PinHash;
use qiang_engine::{Answer, Command, Pin, Refusal, ShardId};
use tokio::time::Instant;

use super::Service;

/// The result of one erasure request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Erasure {
    /// The number of orders from which this request has removed the account.
    pub orders: u64,
    /// Whether the erasure is complete.
    pub is_done: bool,
}

impl Service {
    /// Removes an account from its orders, and then from older flows and changes. After half of the
    /// request timeout, only the final step may still start. `by` is the token's name for the audit
    /// trail.
    pub async fn erase_pin(&self, pin: &Pin, by: Option<&str>) -> Result<Erasure, Refusal> {
        let now = Instant::now();
        let deadline = self.deadline();
        let until = now + deadline.saturating_duration_since(now) / 2;

        let mut orders = 0;
        let mut may_complete = false;
        let is_done = loop {
            let step = Command::ErasePin { pin: pin.clone(), is_resumed: orders > 0, may_complete };
            // A step covers all shards, so any shard can receive it.
            match self.execute(ShardId(0), step.audited(by), deadline).await {
                Ok(Answer::Erased(ErasureStep::Orders(count))) => {
                    orders += u64::from(count);
                    may_complete = count == 0;
                }
                Ok(Answer::Erased(ErasureStep::Complete { through })) => {
                    let hash = PinHash::of(pin.as_str());
                    let feed = self.node.feed();
                    break feed.wait_for_erasure(hash, through, deadline).await;
                }
                Ok(_) => return Err(Refusal::OutcomeUnknown),
                // Some orders were already changed, so a refusal would wrongly say that nothing was
                // done. The client's next request gets the refusal instead.
                Err(_) if orders > 0 => break false,
                Err(refusal) => return Err(refusal),
            }

            // Run the final step even after `until`. It is allowed only after a step of the same
            // request has found no order. If the request stopped here, a retry would have to repeat
            // that step, and might never reach the final one.
            if !may_complete && Instant::now() >= until {
                break false;
            }
        };

        Ok(Erasure { orders, is_done })
    }
}
