//! The properties that the default mode checks. Some of the checks are in the `workloads`, which
//! know what each response may be.
//!
//! After every fault, and otherwise every 50 ms (`invariants`):
//! - At most one node at a time accepts writes while it holds the leader lease.
//! - Replicas at the same log index have the same digest.
//! - On every node, each promotion's stock counters add up.
//! - No task has panicked, and no Raft group has stopped unless its disk is full.
//!
//! For every log entry in the change feed:
//! - Pools and waiting lists follow the rules in `fairness`. No draw is overdue, and no order waits
//!   in a closed promotion.
//! - Draws follow the rules in `draws`.
//!
//! For every response:
//! - An order is granted once, with the requested items, and a retry gets the same result. A
//!   granted order is never refused later, and a cancelled order is never granted later.
//! - `sold_out` is returned only if other orders may have held the remaining units (`sold_out`). A
//!   limit error is returned only to a buyer who may have reached the limit.
//! - Nothing is granted from a promotion that is known to be stopped, deleted or ended. A
//!   `not_started` or `ended` error must agree with the clock of at least one node.
//! - The requests of a pipeline or a batch take effect in order (`request_order`).
//! - All reads and changes of a promotion are linearizable, except stale reads (`version_history`).
//! - The position of a waiting order never gets worse, and a granted order never waits again.
//! - Adding units takes effect exactly once if acknowledged, at most once if the outcome is
//!   unknown, and never if refused.
//! - No two configurations have the same version.
//! - A backup contains every change acknowledged before the backup request, including the orders
//!   that entered draws. No order in it is incomplete. The winners of each draw match its seed.
//!
//! At the end, after all faults are healed:
//! - The run finishes within a simulated hour. This shows that no client hangs.
//! - Within 60 s, every Raft group has its planned voters, one leader, and replicas at the same
//!   index.
//! - Granted orders exist unless they expired or were cancelled. Refused orders hold no units. Paid
//!   orders are still paid.
//! - Every order that was acknowledged as entering a draw exists, and all replicas have the same
//!   winners.
//! - No order is partially granted. For every promotion, the remaining units and the units in
//!   orders add up to the quantity.
//! - If the simulation knows all flows of a shard, replaying them must produce that shard's state.
//!   No reader has missed a flow.
//! - Promotions were closed within a second of their end, measured by the slowest clock. Nothing
//!   was purged too early.
//! - Every node has all acknowledged changes to the cluster configuration.
//!
//! Finally, the last backup is restored as a new cluster, which must have its orders and keep
//! selling under faults (`restore`).

pub mod draws;
pub mod fairness;
pub mod invariants;
pub mod request_order;
pub mod restore;
pub mod sold_out;
pub mod version_history;
