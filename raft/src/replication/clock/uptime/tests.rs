//! Tests of which gaps count as an outage, and of how long expiry is held afterwards.

use tokio::time::advance;

use super::*;

const BEGAN: u64 = 1_781_740_800_000;
const LIMIT_MS: u64 = 120_000;
const DAY_MS: u64 = 86_400_000;

const POLICY: ExpiryPolicy = ExpiryPolicy { held_until: None, outage_hold_ms_max: LIMIT_MS };

fn at(ms: u64) -> UnixMs {
    UnixMs(BEGAN + ms)
}

fn served(ms: u64) -> UptimeRecord {
    UptimeRecord { served_at: at(ms), held_until: UnixMs(0) }
}

fn started(ms: u64, record: Option<UptimeRecord>) -> Uptime {
    Uptime::new(record, at(ms), Timing::default())
}

fn serving(ms: u64) -> Serving {
    Serving {
        now: at(ms),
        quorum_at: Instant::now(),
        commit_time: Duration::ZERO,
        has_unpaid_orders: true,
        awaits_take_over: false,
        policy: Some(POLICY),
    }
}

/// Serves at `ms`, and returns for how long expiry is held from then on.
fn held_ms(uptime: &Uptime, ms: u64) -> u64 {
    let may_expire = uptime.record_serving(serving(ms));
    let hold = uptime.hold(POLICY, at(ms));
    assert_eq!(may_expire, hold.is_none());
    hold.map_or(0, |hold| hold.until.ms_since(at(ms)))
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_holds_expiry_for_the_length_of_the_outage_up_to_the_limit() {
    let after = |gap_ms: u64| held_ms(&started(0, Some(served(1_000))), 1_000 + gap_ms);
    assert_eq!([0, 1_999].map(after), [0, 0], "an election is no outage");
    assert_eq!([2_000, 50_000].map(after), [2_000, 50_000]);
    assert_eq!(after(DAY_MS), LIMIT_MS);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_slow_commit_is_no_outage_but_a_longer_gap_is() {
    let uptime = started(0, Some(served(0)));
    let commit_time = Duration::from_secs(5);
    let may_expire_at = |ms| uptime.record_serving(Serving { commit_time, ..serving(ms) });
    for ms in [0, 3_000, 6_000] {
        assert!(may_expire_at(ms));
        advance(Duration::from_secs(3)).await;
    }
    advance(Duration::from_secs(3)).await;
    assert!(!may_expire_at(12_000));
    assert_eq!(held_ms(&uptime, 12_000), 6_000);
}

#[tokio::test(start_paused = true)]
async fn even_a_quick_restart_of_all_nodes_is_an_outage() {
    assert_eq!(held_ms(&started(600, Some(served(100))), 800), 700);
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_unknown_length_gets_the_limit() {
    assert_eq!(held_ms(&started(0, None), 0), LIMIT_MS);
    assert_eq!(held_ms(&started(0, Some(served(DAY_MS))), 0), LIMIT_MS);
}

#[tokio::test(start_paused = true)]
async fn nothing_expires_until_a_take_over_and_for_the_limit_after_it() {
    let uptime = started(0, Some(served(0)));
    let waiting = |ms| Serving { awaits_take_over: true, ..serving(ms) };
    let policy = Some(ExpiryPolicy { outage_hold_ms_max: 0, ..POLICY });
    assert!(!uptime.record_serving(Serving { policy, ..waiting(0) }));
    assert!(!uptime.record_serving(waiting(DAY_MS)));
    assert_eq!(held_ms(&uptime, DAY_MS), LIMIT_MS);
}

#[tokio::test(start_paused = true)]
async fn a_start_without_unpaid_orders_holds_nothing() {
    let uptime = started(0, None);
    uptime.record_serving(Serving { has_unpaid_orders: false, policy: None, ..serving(0) });
    assert_eq!(held_ms(&uptime, 100), 0);
}

#[tokio::test(start_paused = true)]
async fn nothing_expires_and_the_outage_lasts_until_the_configuration_is_known() {
    let uptime = started(0, Some(served(0)));
    assert!(!uptime.record_serving(Serving { policy: None, ..serving(5_000) }));
    assert_eq!(held_ms(&uptime, 5_100), 5_100);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_regains_its_quorum_has_had_an_outage() {
    let uptime = started(0, Some(served(0)));
    let first = serving(0);
    uptime.record_serving(first);
    for second in 1..=30 {
        advance(Duration::from_secs(1)).await;
        let now = at(second * 1_000);
        uptime.record_serving(Serving { now, ..first });
    }
    assert_eq!(held_ms(&uptime, 30_000), 30_000);
}

#[tokio::test(start_paused = true)]
async fn a_jump_of_the_leaders_clock_is_no_outage() {
    let uptime = started(0, Some(served(0)));
    assert_eq!([0, DAY_MS, 0].map(|ms| held_ms(&uptime, ms)), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_hold_passes_to_the_next_leader_and_a_short_outage_does_not_shorten_it() {
    let leader = started(0, None);
    held_ms(&leader, 0);
    let follower = started(0, None);
    follower.merge(leader.record().unwrap(), at(100));
    assert_eq!(held_ms(&follower, 5_000), LIMIT_MS - 5_000);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_down_alone_learns_that_there_was_no_outage() {
    let uptime = started(DAY_MS, Some(served(0)));
    for ms in [DAY_MS + 100, 7, 2 * DAY_MS] {
        uptime.merge(served(ms), at(DAY_MS + 200));
    }
    assert_eq!(held_ms(&uptime, DAY_MS + 300), 0);
}

#[tokio::test(start_paused = true)]
async fn a_lower_limit_shortens_a_running_hold() {
    let uptime = started(0, None);
    held_ms(&uptime, 0);
    let policy = Some(ExpiryPolicy { outage_hold_ms_max: 500, ..POLICY });
    let may_expire = |ms| uptime.record_serving(Serving { policy, ..serving(ms) });
    assert_eq!([100, 599, 600].map(may_expire), [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn of_two_holds_the_later_one_counts() {
    let uptime = started(0, None);
    held_ms(&uptime, 0);
    let hold = |manual_ms| {
        let policy = ExpiryPolicy { held_until: Some(at(manual_ms)), ..POLICY };
        let hold = uptime.hold(policy, at(0)).unwrap();
        (hold.until, hold.is_manual)
    };
    assert_eq!(hold(1_000), (at(LIMIT_MS), false));
    assert_eq!(hold(DAY_MS), (at(DAY_MS), true));
}

#[test]
fn the_file_keeps_its_format_and_a_damaged_one_is_replaced() {
    let golden = include_str!("../uptime_v1.golden");
    let record = UptimeRecord { served_at: at(0), held_until: at(LIMIT_MS) };
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(UptimeRecord::load(dir.path()), None);
    for damaged in [golden.replace("78", "79"), golden.repeat(2), "1 7".into()] {
        fs::write(dir.path().join(FILE), damaged).unwrap();
        assert_eq!(UptimeRecord::load(dir.path()), None);
        record.save(dir.path()).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join(FILE)).unwrap(), golden);
        assert_eq!(UptimeRecord::load(dir.path()), Some(record));
    }
}
