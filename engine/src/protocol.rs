//! Protocol versions, which cover both stored data and messages between nodes.
//!
//! Invariant: a cluster uses the newest protocol that all its nodes support, and at least
//! [`PREVIOUS`]. To allow rolling upgrades, no node writes or sends anything from a later protocol.
//! But a node reads the data of every protocol, because old log entries never change, and another
//! node may switch to a newer protocol first.

/// The protocol that a node without history states in a handshake. Every release accepts it, so it
/// must not be raised. No cluster runs in it.
pub const OLDEST: u16 = 12;

/// The lowest protocol in which a cluster runs. Older data is migrated before its node starts.
pub const PREVIOUS: u16 = NEWEST - 1;

/// The newest protocol that this binary supports.
pub const NEWEST: u16 = 21;

// Each of the following is the first protocol with one feature. Up to `PREVIOUS`, they only select
// an encoding or a migration, because every cluster has those features.

/// Waiting lists, draws, pools, exchanges and the limits by key and period.
pub const FAIR_SALES: u16 = 14;

/// A buyer can be erased.
pub const ERASURE: u16 = 14;

/// Heartbeats report when a node's memory is full. Grabs are then refused with `memory_full`.
pub const MEMORY_FULL: u16 = 14;

/// A node's report has the field `catching_up`.
pub const CATCHING_UP: u16 = 14;

/// A node's report has the field `snapshot_progress`.
pub const SNAPSHOT_PROGRESS: u16 = 18;

/// Nodes compare their logs, and can start a new history.
pub const LOG_COMPARISON: u16 = 14;

/// A node's report has the fields `certificate` and `sinks`.
pub const CERTIFICATE_EXPIRY: u16 = 15;

/// A restored cluster records its source. Heartbeats have the field `unused`.
pub const RESTORE_SOURCES: u16 = 15;

/// Times of payment, refunded amounts and revenue.
pub const EXACT_MONEY: u16 = 15;

/// Changes of a promotion's imported quantity, SKUs and kind.
pub const REVISIONS: u16 = 15;

/// Strict waiting lists, offers, and limits that ignore waiting orders. Also changing a waiting
/// order, reading a waiting list in order, and swaps at the paid price.
pub const LIST_OPTIONS: u16 = 15;

/// A node's report has the fields `archivers`, `memory` and `sink_lags_ms`.
pub const READINESS_CHECKS: u16 = 16;

/// A node's report has the field `self_check`.
pub const SELF_CHECKS: u16 = 17;

/// Reports and heartbeats have the field `health`: stalled disks, and why a node does not sell.
pub const NODE_HEALTH: u16 = 18;

/// A node's report has the field `settings`.
pub const SHARED_SETTINGS: u16 = 18;

/// Heartbeats say when the cluster last served, and every node obeys a hold of expiry.
pub const EXPIRY_HOLD: u16 = 16;

/// An exchange of paid units moves revenue between promotions, instead of refunding it.
pub const MOVED_REVENUE: u16 = 16;

/// A cancel can take units off sale. Also carts of one script call for each item, and retries on a
/// channel that is no longer declared.
pub const ORDER_OPTIONS: u16 = 16;

/// Responses report kept units, the sell-out behind a rate limit, and the units that a shrunk order
/// was served.
pub const STOCK_DETAILS: u16 = 16;

/// The meta group records generations and verdicts.
pub const GENERATIONS: u16 = 16;

/// Change set ids count client changes, and a generation records the ones that it replaces.
pub const REPLACEMENTS: u16 = 17;

/// A replacement records a take-over before it has met the generations that it replaces.
pub const EARLY_TAKE_OVER: u16 = 18;

/// A recovery can start or inherit the wait for a take-over, and the sequencer enforces the wait.
pub const RECOVERY_WAITS: u16 = 21;

/// An imported quantity can be the shop's current stock, which caps the remaining units.
pub const CURRENT_STOCK: u16 = 16;

/// Nodes report their disks. Grabs are refused with `disk_full` if too few nodes have room.
pub const DISK_FULL: u16 = 16;

/// A primary data centre, and the log entries that switch between one and both data centres.
pub const PRIMARY_DC: u16 = 16;

/// Grabs with `replace`, confirms with items, and call-offs that stop late payments.
pub const CHECKOUT: u16 = 17;

/// The response to a settle says why its lines are unsold.
pub const UNSOLD_REASONS: u16 = 19;

/// A vote request names the leader that transferred its leadership to the candidate.
pub const TRANSFER_SOURCE: u16 = 17;

/// Shards store what a plan last said about each of its promotions.
pub const PLANS: u16 = 17;

/// The shards filter a list of promotions by time and text.
pub const PROMOTION_SEARCH: u16 = 17;

/// A grab can name the SKUs of its items.
pub const ITEM_SKUS: u16 = 20;

/// Paid orders can be booked, and the changes that a recovery repeats are marked.
pub const RECOVERY: u16 = 21;

/// A promotion's view describes its pools, and a refused create names the members of its id.
pub const POOL_DETAILS: u16 = 21;

/// The records of a purchase and their order details have a short encoding.
pub const SHORT_PURCHASES: u16 = 21;
