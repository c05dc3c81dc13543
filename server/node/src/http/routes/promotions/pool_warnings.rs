//! The rule that finds the pools that keep a promotion from selling. Creations, changes, imports
//! and the checks before a sale all use it.
//!
//! Invariant: the rule reads only the promotion and its pools, and never changes what a request
//! does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use qiang_api::reply::pool_warning::{NOT_STARTED, PoolWarning};
use qiang_engine::promotion::{Promotion, PromotionState};
use qiang_engine::{PromotionId, UnixMs};
use tokio::time::timeout;

use crate::service::Service;

/// How long the response to a committed write waits for the pools. If the leader fails just then, a
/// longer wait could make the client give up on a write that has succeeded.
const WAIT_AFTER_WRITE: Duration = Duration::from_millis(500);

/// Promotions by their ids.
pub(crate) type Pools = BTreeMap<PromotionId, Promotion>;

/// The warnings about the pools of `member`. A member that is on sale counts as starting `now`, and
/// one that is over has none.
pub(crate) fn of(member: &Promotion, pools: &Pools, now: UnixMs) -> Vec<PoolWarning> {
    use PromotionState::{Deleted, Ended, Stopped};

    if matches!(member.state(now), Ended | Deleted) {
        return Vec::new();
    }

    let terms = &member.terms;
    let start = terms.starts_at.unwrap_or(now).max(now);
    let warning = |pool: &Promotion| {
        let code = match (pool.state(start), terms.ends_at.zip(pool.terms.starts_at)) {
            (state @ (Stopped | Ended | Deleted), _) => state.as_str(),
            (_, Some((end, pool_start))) if end <= pool_start => NOT_STARTED,
            _ => return None,
        };
        Some(PoolWarning { pool: pool.id.to_string(), code: code.to_owned() })
    };

    terms.pools.iter().filter_map(|id| pools.get(id)).filter_map(warning).collect()
}

/// The warnings about one promotion that was just written.
pub(super) async fn of_written(service: &Service, member: &Promotion) -> Vec<PoolWarning> {
    let pools = read_pools(service, &[member], false).await;
    of(member, &pools, service.now())
}

/// The pools that these promotions name. A pool that is one of `written` counts as it is there,
/// because a dry run stores nothing. A pool that cannot be read is left out, because a warning must
/// not fail a request.
pub(super) async fn read_pools(service: &Service, written: &[&Promotion], dry_run: bool) -> Pools {
    let mut named: BTreeSet<_> =
        written.iter().flat_map(|promotion| &promotion.terms.pools).collect();
    let mut pools = Pools::new();
    for promotion in written {
        if named.remove(&promotion.id) {
            pools.insert(promotion.id.clone(), Promotion::clone(promotion));
        }
    }

    let others: Vec<PromotionId> = named.into_iter().cloned().collect();
    let found = in_time(service.find_by_id(&others), dry_run).await.into_iter();
    pools.extend(found.flatten().flatten().map(|pool| (pool.id.clone(), pool)));
    pools
}

/// The results of `read`, or none if it delays the response to a write.
async fn in_time<T>(read: impl Future<Output = Vec<T>>, dry_run: bool) -> Vec<T> {
    if dry_run {
        return read.await;
    }
    timeout(WAIT_AFTER_WRITE, read).await.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_dry_run_waits_for_a_slow_read_of_the_pools() {
        let read = |ms| async move {
            tokio::time::sleep(Duration::from_millis(ms)).await;
            vec!["hall"]
        };
        assert_eq!(in_time(read(400), false).await, ["hall"]);
        assert_eq!(in_time(read(600), false).await, [""; 0]);
        assert_eq!(in_time(read(4_000), true).await, ["hall"]);
    }
}
