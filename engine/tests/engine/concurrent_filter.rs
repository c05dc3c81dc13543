//! All shard actors insert into one filter of order ids. If an insert is lost, the order looks new
//! and can be granted twice.

use qiang_engine::key_filter::{Key, KnownKeys};
use qiang_engine::{OrderId, ShardIndex};

const THREADS: usize = 4;

/// Enough for the threads to overlap, even if a busy machine starts some of them late.
const KEYS_PER_THREAD: usize = 100_000;

const ROUNDS: usize = 12;

#[test]
fn a_filter_has_every_order_id_that_threads_inserted_concurrently() {
    let empty_filter = || KnownKeys::new(THREADS, 1).filters().orders().clone();
    // Hash the ids first, so that the threads spend their time on the shared words.
    let hasher = empty_filter();
    let keys: Vec<Key> = (0..THREADS * KEYS_PER_THREAD)
        .map(|number| hasher.order(&OrderId::new(&number.to_string()).unwrap()))
        .collect();
    for round in 0..ROUNDS {
        let filter = &*empty_filter();
        std::thread::scope(|scope| {
            for (shard, keys) in (0..).zip(keys.chunks(KEYS_PER_THREAD)) {
                scope.spawn(move || {
                    for key in keys {
                        filter.insert_concurrently(*key, ShardIndex(shard));
                    }
                });
            }
        });
        let lost = keys.iter().filter(|key| !filter.may_have(**key)).count();
        assert_eq!(lost, 0, "order ids were lost in round {round}");
    }
}
