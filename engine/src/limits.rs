//! The bounds of the engine, each with its unit and its reason;
//! relations between them are asserted.

/// Number of shards. It decides where every promotion lives, so it is
/// fixed for the life of a cluster.
pub const SHARDS: u16 = 16;

/// Longest id in bytes: order, promotion and pin ids, and sku ids (the public contract).
pub const ID_BYTES_MAX: usize = 128;

/// Longest name of a node or a data centre, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// Most items in one grab, counted before the same promotion is summed (the public contract).
pub const ITEMS_MAX: usize = 32;

/// Most units in one item, one promotion or one change of quantity. 2³¹ fits every client's
/// integer and leaves room to add two of them without overflow.
pub const QUANTITY_MAX: u64 = 1 << 31;

/// Longest title in bytes; titles are shown, never searched.
pub const TITLE_BYTES_MAX: usize = 512;

/// Most sku ids of one promotion.
pub const SKUS_MAX: usize = 1024;

/// Longest payment timeout: 30 days in milliseconds. It must fit the 32 bits an order keeps for it.
pub const PAYMENT_TIMEOUT_MS_MAX: u64 = 30 * 24 * 3_600_000;

/// The payment timeout of a promotion that names none: 20 minutes, in milliseconds.
pub const PAYMENT_TIMEOUT_MS_DEFAULT: u64 = 20 * 60_000;

/// Longest rate window: one day in milliseconds.
pub const WINDOW_MS_MAX: u64 = 24 * 3_600_000;

/// The rate window in which attempts are counted where no rate is configured, in milliseconds.
pub const WINDOW_MS_DEFAULT: u64 = 60_000;

/// Latest time accepted anywhere, in milliseconds of Unix time: the start of the year 2500. Times
/// are kept in 48 bits, which last until the year 10889.
pub const TIME_MS_MAX: u64 = 16_725_225_600_000;

/// Most orders one shard holds: texts are addressed by 26 bits per length class.
pub const ORDERS_MAX: usize = 1 << 26;

/// Width of one deadline bucket, as a power of two of milliseconds: 64 ms. An order is at most this
/// much later than its deadline before the sweep sees it.
pub const DEADLINE_BUCKET_MS_LOG2: u32 = 6;

/// Records by which orders expire in one turn of the actor that also serves commands, unless these
/// came to more: a million deadlines in one second must not keep grabs waiting behind them.
pub const EXPIRE_BITE: usize = 1024;

/// Records by which orders expire in one turn at most, as with nothing else to do. It takes some
/// milliseconds, which is what a command that comes meanwhile may wait.
pub const EXPIRE_BITE_IDLE: usize = 6144;

/// Order slots looked at for forgetting in one tick.
pub const FORGET_SCAN_BITE: usize = 2048;

/// Addresses of buyers on a shard up to which they may be counted anew, by another prefix of IPv6:
/// some ten milliseconds, in which every replica stands still.
pub const IPS_RECOUNTED_MAX: usize = 100_000;

/// Order slots looked at for those of a promotion by one command: some hundred microseconds, which
/// is what others may wait for it.
pub const HOLDERS_SCAN_BITE: u32 = 16_384;

/// Orders that one command finds at most.
pub const HOLDERS_MAX: usize = 1_024;

/// Orders that a search looks at in one question: about a hundred microseconds, for which grabs
/// wait.
pub const ORDERS_LOOKED_AT: usize = 1_024;

/// Orders that it finds in one question at most.
pub const ORDERS_FOUND_MAX: usize = 256;

/// Promotions of one shard that end in one turn.
pub const END_BITE: usize = 256;

/// Orders forgotten in one turn, each counted on every shard that has a part of it: with the
/// longest ids they come to some 4 MB, for which grabs of the same entry wait.
pub const FORGET_BITE: usize = 1024;

/// How long an order that was given back is kept at least while one of its promotions sells, in
/// milliseconds: a shop's queue may deliver its grab once more, and must not get units for it.
pub const REPEATED_WITHIN_MS: u64 = 24 * 3_600_000;

/// Records between two checkpoints of the digest.
pub const CHECKPOINT_RECORDS: u64 = 10_000;

/// Entries a leader may have proposed and not yet seen committed. While this many are on their way
/// the mailbox gathers, so batches grow with load by themselves.
pub const ENTRIES_IN_FLIGHT_MAX: usize = 4;

/// While no more changes than this are uncommitted, any queued command starts a new log entry.
/// Above it, the sequencer waits until the new entry would hold half as many.
pub const UNCOMMITTED_CHANGES_FEW: usize = 8;

/// Commands that pay for waking one more thread, not counting those of the busiest shard. Below
/// this, waking the thread and moving shards between caches costs more than it saves.
pub const COMMANDS_PER_THREAD_MIN: usize = 96;

/// The same threshold for applying log entries or loading a snapshot, in encoded bytes.
pub const ENTRY_BYTES_PER_THREAD_MIN: usize = 64 * COMMANDS_PER_THREAD_MIN;

/// The same threshold for noting changed promotions, which is less work than deciding.
pub const PROMOTIONS_PER_THREAD_MIN: usize = 256;

/// The same threshold for scanning orders, to save them or to add them to the Bloom filters.
pub const ORDERS_PER_THREAD_MIN: usize = 1_024;

/// Commands in one slice. A slice is never divided between log entries.
pub const SLICE_COMMANDS_MAX: usize = 16;

/// Records that one command adds at most. A change of an order may empty it and return it on every
/// shard, note that for the former two-phase commit, and withdraw each item's units from sale.
pub const COMMAND_RECORDS_MAX: usize = 2 * SHARDS as usize + 1 + ITEMS_MAX;

/// Items in those records at most.
pub const COMMAND_ITEMS_MAX: usize = 4 * ITEMS_MAX + 1;

/// Records that commands may add to one entry: a bound on the time one turn takes.
pub const BATCH_RECORDS_MAX: usize = 8_192;

/// Items that commands may add to one entry, for most of what a record of many items takes is
/// their ids.
pub const BATCH_ITEMS_MAX: usize = 32_768;

/// Bytes of promotions' terms that commands add to one entry before it is full. On a slow link all
/// that follows waits until it has arrived.
pub const BATCH_TERMS_BYTES: usize = 256 << 10;

/// Bytes of a record that holds the terms of a promotion: twice, as created or before, and after.
pub const TERMS_BYTES_MAX: usize =
    2 * (SKUS_MAX * (ID_BYTES_MAX + SKU_BYTES_MORE) + TITLE_BYTES_MAX + TERMS_BYTES_MORE);

/// Bytes that a sku id takes in a record beside its text.
pub const SKU_BYTES_MORE: usize = 2;

/// Bytes that the terms of a promotion take in a record beside their texts.
pub const TERMS_BYTES_MORE: usize = 256;

/// Bytes of one item in a record: an id, numbers, and what a unit cost.
const ITEM_BYTES_MAX: usize = ID_BYTES_MAX + 32;

/// Bytes of a record without its items and terms: an order id, two pins and numbers.
const RECORD_BYTES_MAX: usize = 3 * ID_BYTES_MAX + 128;

/// Items that the orders forgotten in one entry hold: those of the shard, at home those of the
/// whole order, and those that it was granted with. The last order may have a part on every shard.
const FORGOTTEN_ITEMS_MAX: usize = 3 * (FORGET_BITE + SHARDS as usize) * ITEMS_MAX;

/// The largest log entry in bytes. It must fit into one message between nodes. The record on an
/// order's primary shard lists the order's items twice.
pub const ENTRY_BYTES_MAX: usize = BATCH_TERMS_BYTES
    + TERMS_BYTES_MAX
    + 2 * (BATCH_ITEMS_MAX + EXPIRE_BITE_IDLE + 2 * SHARDS as usize * ITEMS_MAX) * ITEM_BYTES_MAX
    + 2 * SLICE_COMMANDS_MAX * COMMAND_ITEMS_MAX * ITEM_BYTES_MAX
    + FORGOTTEN_ITEMS_MAX * ITEM_BYTES_MAX
    + (ENTRY_RECORDS_MAX + FORGET_BITE) * RECORD_BYTES_MAX;

/// The most records in one log entry. They come from a full turn, the slice that overfilled it,
/// and expiry. Each shard adds ended promotions, purges, the last expired order and a checkpoint.
pub const ENTRY_RECORDS_MAX: usize = BATCH_RECORDS_MAX
    + SLICE_COMMANDS_MAX * COMMAND_RECORDS_MAX
    + EXPIRE_BITE_IDLE
    + SHARDS as usize * (END_BITE + SHARDS as usize + 5);

/// How far a leader's clock may be set back for its time to stand still until the clock is there
/// again, in milliseconds. Further back it was ahead before, and time goes on from where it is.
pub const CLOCK_STANDS_MS: u64 = 5_000;

const _: () = assert!(PAYMENT_TIMEOUT_MS_MAX < u32::MAX as u64);
const _: () = assert!(QUANTITY_MAX * ITEMS_MAX as u64 <= u64::MAX / 4);
const _: () = assert!(TIME_MS_MAX + PAYMENT_TIMEOUT_MS_MAX < 1 << 48);

/// How far the clocks of nodes may differ and still be right, in milliseconds: half of the second
/// within which starts, ends and deadlines are promised.
pub const CLOCK_TOLERANCE_MS: u64 = 500;
