//! The limits of the engine, each with its unit and its reason. Relations between them are asserted
//! at compile time.

/// The number of shards. It determines the shard of every promotion, so it is fixed for the life of
/// a cluster.
pub const SHARDS: u16 = 16;

/// The maximum length of an order id, promotion id, pin or SKU id, in bytes. It is part of the API.
pub const ID_BYTES_MAX: usize = 128;

/// Longest name of a node or a data centre, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// The most items in one grab, counted before items of the same promotion are merged. This limit is
/// part of the API.
pub const ITEMS_MAX: usize = 32;

/// The maximum number of lines plus pool links in a stored order. This covers the original items,
/// the current items, and one emptied line on each shard.
pub const ORDER_LINES_MAX: usize = 4 * ITEMS_MAX;

/// Longest name of a declared channel, in bytes. Every grab stores the name inline.
pub const CHANNEL_BYTES_MAX: usize = 32;

/// The most channels that a cluster may declare. They count towards [`TERMS_EXTRAS_BYTES_MAX`].
pub const DECLARED_CHANNELS_MAX: usize = 32;

/// The most pools of one promotion. Each pool of each item counts towards [`ITEMS_MAX`].
pub const POOLS_MAX: usize = 4;

/// The most members of a pool that a rejection names.
pub const MEMBERS_NAMED_MAX: usize = 10;

/// The most keys in one request, and the most kinds of key that a promotion limits.
pub const KEYS_MAX: usize = 4;

/// The most orders that a waiting list may allow. A shard has capacity for several such lists.
pub const WAITING_ORDERS_MAX: u32 = 10_000_000;

/// The most units in one item, one promotion or one change of quantity. 2³¹ fits every client's
/// integer type, and the sum of two such values does not overflow.
pub const QUANTITY_MAX: u64 = 1 << 31;

/// Longest title in bytes; titles are shown, never searched.
pub const TITLE_BYTES_MAX: usize = 512;

pub const SKUS_MAX: usize = 1024;

/// The most SKUs that the items of one grab name together. It bounds the time that a shard actor
/// needs to check them, and the size of the grabs that a follower forwards in one message.
pub const GRAB_SKUS_MAX: usize = 4 * ITEMS_MAX;

/// Longest payment timeout: 30 days in milliseconds. It must fit the 32 bits an order keeps for it.
pub const PAYMENT_TIMEOUT_MS_MAX: u64 = 30 * 24 * 3_600_000;

/// The default payment timeout: 20 minutes, in milliseconds.
pub const PAYMENT_TIMEOUT_MS_DEFAULT: u64 = 20 * 60_000;

/// Longest rate window: one day in milliseconds.
pub const WINDOW_MS_MAX: u64 = 24 * 3_600_000;

/// The window for counting attempts if no rate limit is configured, in milliseconds.
pub const WINDOW_MS_DEFAULT: u64 = 60_000;

/// Latest time accepted anywhere, in milliseconds of Unix time: the start of the year 2500. Times
/// are kept in 48 bits, which last until the year 10889.
pub const TIME_MS_MAX: u64 = 16_725_225_600_000;

/// The most orders on one shard. The limit comes from the 26-bit index of stored strings.
pub const ORDERS_MAX: usize = 1 << 26;

/// Log2 of the width of a deadline bucket, which is 64 ms. An expired order is detected at most one
/// bucket width after its deadline.
pub const DEADLINE_BUCKET_MS_LOG2: u32 = 6;

/// The most orders that expire in a batch that also has commands. It keeps mass expiry from
/// delaying grabs. If the commands wrote more records than this, the budget rises to that number.
pub const EXPIRY_BUDGET: usize = 1024;

/// The most expiry records in any batch. A batch with few or no commands may use the whole budget.
/// It then takes a few milliseconds, which bounds the delay for a new command.
pub const EXPIRY_BUDGET_IDLE: usize = 6144;

/// The budget of one batch for serving or dismissing waiting orders, counted in record items. A
/// typical order costs six. One list gets at most half, so a large draw cannot starve other lists.
pub const WAITING_BUDGET: usize = 8192;

/// The most waiting lists that one batch takes from a scan of all lists, and from the unfinished
/// lists of earlier batches.
pub const LISTS_SCAN_BUDGET: usize = 512;

/// Order slots that the purge scans in one tick. Skipping a chunk of slots counts as one.
pub const PURGE_SCAN_BUDGET: usize = 2048;

/// After this many pools in a row that still have members, the purge of a shard's promotions waits
/// for the next tick. Each pool costs a lookup on every shard.
pub const KEPT_POOLS_SCAN_BUDGET: usize = 32;

/// A limit period can be set only while the promotion has at most this many orders. Setting it
/// indexes the orders by time, which stalls every replica. This bound also applies to a change that
/// recounts waiting orders. A new IPv6 prefix is refused only if the promotion's orders and the
/// shard's IP addresses both exceed it.
pub const ORDERS_INDEXED_MAX: usize = 100_000;

/// The IPv6 prefix length of a new limit per IP address, in bits. A household usually has a whole
/// /64 network, and can send each grab from another address in it.
pub const IPV6_PREFIX_DEFAULT: u8 = 64;

/// Orders that one `FindHolders` command scans. This delays other commands by a few hundred
/// microseconds.
pub const HOLDERS_SCAN_BUDGET: usize = 4_096;

/// The most orders that one `FindHolders` command returns.
pub const HOLDERS_MAX: usize = 1_024;

/// Orders that one search command scans. This delays grabs by about a hundred microseconds.
pub const SEARCH_SCAN_BUDGET: usize = 1_024;

/// The most open promotions that one command scans when it lists promotions by state. The scan
/// delays grabs about as long as an order search does.
pub const PROMOTIONS_SCAN_BUDGET: usize = 1_024;

/// The bytes of terms at which one shard's page of a plan is full. A page may be sent to another
/// node.
pub const PLAN_PAGE_BYTES: usize = 1 << 20;

/// The most orders that one search command returns.
pub const ORDERS_FOUND_MAX: usize = 256;

/// One step of an erasure ends once its records have this many items. Each sub-order counts as one
/// more item, so a step has at most 256 orders.
pub const ERASURE_ITEMS_MAX: usize = 512;

/// The most promotions of one shard that end in one batch.
pub const PROMOTION_END_BUDGET: usize = 256;

/// The most orders purged in one batch. An order counts once for each of its shards. With the
/// longest ids, the records take about 4 MB, which delays the grabs in the same log entry.
pub const PURGE_BUDGET: usize = 1024;

/// The most `RevenueCounted` records for one shard in one batch.
pub const REVENUE_COUNT_BUDGET: usize = 256;

/// The number of order slots that one batch scans while it counts earlier revenue.
pub const REVENUE_SCAN_BUDGET: u32 = 4096;

/// The minimum retention of a returned order, in milliseconds. It applies while any of the order's
/// promotions can still sell. A shop's queue may redeliver the grab. If the order had been purged,
/// that retry would reserve units again.
pub const GRAB_RETRY_WINDOW_MS: u64 = 24 * 3_600_000;

/// How long after its expiry an order accepts a late payment, in milliseconds. The order is stored
/// for at least this long.
pub const LATE_PAYMENT_WINDOW_MS: u64 = GRAB_RETRY_WINDOW_MS;

/// Records between two checkpoints of the digest.
pub const CHECKPOINT_RECORDS: u64 = 10_000;

/// With this many proposed but uncommitted log entries, commands queue up in the mailbox, so
/// batches grow with the load. Only on a long link does the leader propose further entries.
// Two entries were 2 to 15 % slower. One entry lowered a single node's p99 at half load by a
// quarter, but cost 9 % of throughput. Starting syncs at least 1.2 ms apart lowered that p99 by a
// third, but raised the median by half.
pub const ENTRIES_IN_FLIGHT_MAX: usize = 4;

/// While at most this many changes are uncommitted, any queued command starts a new log entry.
/// Above that, the queue must first reach half the number of uncommitted changes.
// Waiting even with so few was 7 to 21 % slower with four connections. Doubling the queue's
// threshold lowered one node's throughput by 4 to 7 %. A minimum wait of up to 4 ms did not raise
// throughput.
pub const UNCOMMITTED_CHANGES_FEW: usize = 8;

/// The number of commands that justifies one more thread, not counting the busiest shard's. For
/// fewer commands, the wake-up and the CPU cache misses cost more than the thread saves.
pub const COMMANDS_PER_THREAD_MIN: usize = 96;

/// The minimum number of encoded bytes that justifies one more thread, when applying log entries or
/// loading a snapshot.
pub const ENTRY_BYTES_PER_THREAD_MIN: usize = 64 * COMMANDS_PER_THREAD_MIN;

/// The minimum number of changed promotions that justifies one more thread, when collecting updates
/// for the read view.
pub const PROMOTIONS_PER_THREAD_MIN: usize = 256;

/// The minimum number of orders that justifies one more thread, when saving orders or adding them
/// to the Bloom filters.
pub const ORDERS_PER_THREAD_MIN: usize = 1_024;

/// Commands in one chunk. A chunk is never divided between log entries.
pub const CHUNK_COMMANDS_MAX: usize = 16;

/// The most records that one command can add. The worst case is a change of an order. It may write
/// three records on each shard: the change, the return and the refund's posting. It may add one
/// legacy two-phase commit record, and one record per item to take units off sale.
pub const COMMAND_RECORDS_MAX: usize = 3 * SHARDS as usize + 1 + ITEMS_MAX;

/// The most items in the records of one command. The worst case is an exchange. Its records hold
/// two copies of the order and three copies of the order's refunds.
pub const COMMAND_ITEMS_MAX: usize = 18 * ORDER_LINES_MAX;

/// The most items that the commands of one chunk can add to a log entry.
pub const CHUNK_ITEMS_MAX: usize = 8_192;

/// The most items in the records of a grab that changes an existing order. It allows a cart of
/// [`ITEMS_MAX`] items on all shards, and a chunk of such commands stays within
/// [`CHUNK_ITEMS_MAX`].
pub const CART_ITEM_ITEMS_MAX: usize = CHUNK_ITEMS_MAX / CHUNK_COMMANDS_MAX - 2 * (1 + POOLS_MAX);

/// The most records that commands may add to one log entry. It bounds the duration of a batch.
// Limiting batches to 128 commands slowed four nodes by 10 %.
pub const BATCH_RECORDS_MAX: usize = 8_192;

/// The most items that commands may add to one log entry. Item ids make up most of a large record.
pub const BATCH_ITEMS_MAX: usize = 32_768;

/// Bytes of promotion terms at which a log entry is full. On a slow link, a large entry delays all
/// later entries.
pub const BATCH_TERMS_BYTES: usize = 256 << 10;

/// The most bytes of promotion terms in one record. A record holds two copies: the original or
/// previous terms, and the current ones.
pub const TERMS_BYTES_MAX: usize = 2
    * (SKUS_MAX * (ID_BYTES_MAX + SKU_OVERHEAD_BYTES)
        + TITLE_BYTES_MAX
        + TERMS_OVERHEAD_BYTES
        + TERMS_EXTRAS_BYTES_MAX);

/// The encoding overhead of a SKU id in a record, in bytes.
pub const SKU_OVERHEAD_BYTES: usize = 2;

/// The bytes that promotion terms take in a record, not counting their strings.
pub const TERMS_OVERHEAD_BYTES: usize = 256;

/// The most bytes of a promotion's waiting list, draw, pools, key limits and channel names.
pub const TERMS_EXTRAS_BYTES_MAX: usize = 2048;

/// The most bytes of one item in a record: an id, numbers and a unit price.
const ITEM_BYTES_MAX: usize = ID_BYTES_MAX + 32;

/// Bytes of a record without its items and terms: an order id, two pins and numbers.
const RECORD_BYTES_MAX: usize = 3 * ID_BYTES_MAX + 128;

/// Bytes of a record's order details without their items: a pin and numbers.
const DETAILS_BYTES_MAX: usize = ID_BYTES_MAX + 16;

/// This many bytes of audit marks count as one item towards [`BATCH_ITEMS_MAX`]. The value equals
/// the space that [`ENTRY_BYTES_MAX`] reserves for each item.
pub const AUDIT_BYTES_PER_ITEM: usize = 3 * ITEM_BYTES_MAX;

/// The most items in the purge records of one log entry. An item appears up to three times: in its
/// own sub-order, in the first sub-order's list of all items, and in the original grant. The last
/// purged order may exceed the budget, with a sub-order on every shard.
const PURGED_ITEMS_MAX: usize = 3 * (PURGE_BUDGET * ITEMS_MAX + SHARDS as usize * ORDER_LINES_MAX);

/// The largest log entry in bytes. It must fit into one message between nodes. Items count three
/// times: the record on an order's first shard lists them twice, and the order details once.
pub const ENTRY_BYTES_MAX: usize = BATCH_TERMS_BYTES
    + 2 * TERMS_BYTES_MAX
    + 3 * (BATCH_ITEMS_MAX + EXPIRY_BUDGET_IDLE + 2 * SHARDS as usize * ORDER_LINES_MAX)
        * ITEM_BYTES_MAX
    + 3 * (CHUNK_ITEMS_MAX + COMMAND_ITEMS_MAX + WAITING_BUDGET) * ITEM_BYTES_MAX
    + ENTRY_RECORDS_MAX * DETAILS_BYTES_MAX
    + PURGED_ITEMS_MAX * ITEM_BYTES_MAX
    + (ENTRY_RECORDS_MAX + PURGE_BUDGET) * RECORD_BYTES_MAX;

/// The most records in one log entry. The sum covers a full batch, one more chunk, expiry and
/// waiting lists. For each shard, it adds ended promotions, purges, one expired order beyond the
/// budget, and a checkpoint.
pub const ENTRY_RECORDS_MAX: usize = BATCH_RECORDS_MAX
    + CHUNK_COMMANDS_MAX * COMMAND_RECORDS_MAX
    + EXPIRY_BUDGET_IDLE
    + WAITING_BUDGET / 2
    + SHARDS as usize * (PROMOTION_END_BUDGET + SHARDS as usize + 5);

/// If the leader's clock goes back by at most this many milliseconds, engine time pauses until the
/// clock catches up. After a larger step, the clock is assumed to have been ahead, and engine time
/// follows it.
pub const CLOCK_PAUSE_MS_MAX: u64 = 5_000;

// One command fits into a chunk, also with its audit marks.
const _: () = assert!(2 * (ERASURE_ITEMS_MAX + COMMAND_ITEMS_MAX) <= CHUNK_ITEMS_MAX);
const _: () = assert!(PAYMENT_TIMEOUT_MS_MAX < u32::MAX as u64);
const _: () = assert!(QUANTITY_MAX * ITEMS_MAX as u64 <= u64::MAX / 4);
const _: () = assert!(TIME_MS_MAX + PAYMENT_TIMEOUT_MS_MAX < 1 << 46);

/// The tolerated clock skew between nodes, in milliseconds. Starts, ends and deadlines are
/// guaranteed to be accurate to one second. The tolerance is half of that.
pub const CLOCK_TOLERANCE_MS: u64 = 500;
