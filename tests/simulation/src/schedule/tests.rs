//! Runs each scripted scenario with several seeds. Some scenarios reach the state that they test
//! only with some seeds. For those, the test also asserts that at least one seed reached it.

use crate::{
    run_delayed_acks, run_distant_centres, run_distant_failover, run_distant_load,
    run_frozen_leader, run_full_disk, run_large_draw, run_leader_transfer, run_lost_voter,
    run_outage, run_removed_leader, run_slow_clock, run_wrong_clock, seeds,
};

/// The number of seeds per scenario. Election timing is random, so only some seeds reach the state
/// under test. In `slow_clock`, few seeds do.
const SEEDS_DELAYED_ACKS: u64 = 40;
const SEEDS_SLOW_CLOCK: u64 = 200;
const SEEDS_LEADER_TRANSFER: u64 = 10;
const SEEDS_FROZEN_LEADER: u64 = 5;
const SEEDS_DISTANT_CENTRES: u64 = 3;
const SEEDS_DISTANT_FAILOVER: u64 = 10;
const SEEDS_FULL_DISK: u64 = 20;
const SEEDS_REMOVED_LEADER: u64 = 10;
const SEEDS_LARGE_DRAW: u64 = 4;
const SEEDS_WRONG_CLOCK: u64 = 8;
const SEEDS_OUTAGE: u64 = 10;

/// Runs a scenario and returns how many seeds reached the state that it tests.
fn play(seeds: u64, schedule: impl Fn(u64) -> Result<bool, String>) -> usize {
    play_until(usize::MAX, seeds, schedule)
}

/// Like [`play`], but stops once `enough` seeds have reached that state.
fn play_until(enough: usize, seeds: u64, schedule: impl Fn(u64) -> Result<bool, String>) -> usize {
    let was_at_risk = |seed: &u64| match schedule(*seed) {
        Ok(was_at_risk) => was_at_risk,
        Err(why) => panic!("seed {seed}: {why}"),
    };
    let count = (1..=seeds).filter(was_at_risk).take(enough).count();
    println!("{count} of at most {seeds} seeds reached the dangerous state");
    count
}

#[test]
fn a_leader_with_delayed_acks_serves_no_stale_read() {
    assert!(
        play_until(seeds(2, usize::MAX), SEEDS_DELAYED_ACKS, run_delayed_acks) > 0,
        "no successor sold soon after the delayed responses, so nothing was proved"
    );
}

#[test]
fn a_leader_keeps_a_long_link_full() {
    let in_flight = run_distant_load(1).unwrap();
    assert!((16..=64).contains(&in_flight), "{in_flight} entries");
}

#[test]
fn a_leader_with_a_slow_clock_serves_no_stale_read() {
    assert!(
        play_until(seeds(2, usize::MAX), SEEDS_SLOW_CLOCK, run_slow_clock) > 0,
        "no successor came within the margin, so nothing was proved"
    );
}

#[test]
fn a_leader_serves_no_stale_read_after_a_leadership_transfer() {
    assert!(
        play(SEEDS_LEADER_TRANSFER, run_leader_transfer) > 0,
        "no successor took over within the lease, so nothing was proved"
    );
}

#[test]
fn a_leader_with_a_full_disk_is_replaced_quickly() {
    let sells = |seed: &u64| match run_full_disk(*seed) {
        Ok(sells) => sells,
        Err(why) => panic!("seed {seed}: {why}"),
    };
    let count = (1..=SEEDS_FULL_DISK).filter(sells).count() as u64;
    let both = 1..SEEDS_FULL_DISK;
    assert!(
        both.contains(&count),
        "the disk filled up during a sale in {count} of {SEEDS_FULL_DISK} seeds"
    );
}

#[test]
fn a_grab_that_was_forwarded_to_a_frozen_leader_follows_its_successor() {
    for seed in 1..=seeds(2, SEEDS_FROZEN_LEADER) {
        run_frozen_leader(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

#[test]
fn removed_voters_do_not_reelect_a_removed_leader() {
    assert!(
        play_until(seeds(1, usize::MAX), SEEDS_REMOVED_LEADER, run_removed_leader) > 0,
        "the old leader had always stepped down, so nothing was proved"
    );
}

#[test]
fn a_new_leader_continues_a_draw_in_the_order_of_its_seed() {
    assert!(
        play_until(seeds(1, usize::MAX), SEEDS_LARGE_DRAW, run_large_draw) > 0,
        "one leader served all winners in every seed, so nothing was proved"
    );
}

#[test]
fn a_learner_replaces_a_voter_that_stays_unreachable() {
    run_lost_voter(1).unwrap_or_else(|why| panic!("{why}"));
}

#[test]
fn an_outage_holds_expiry_and_an_election_does_not() {
    // Five consecutive seeds have each kind of outage.
    for seed in 1..=seeds(5, SEEDS_OUTAGE) {
        run_outage(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

#[test]
fn one_wrong_clock_starts_ends_and_expires_nothing() {
    // The clock of every fourth seed is behind.
    for seed in 1..=seeds(4, SEEDS_WRONG_CLOCK) {
        run_wrong_clock(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

#[test]
fn packet_loss_between_data_centres_causes_no_election_and_no_failed_probe() {
    for seed in 1..=seeds(1, SEEDS_DISTANT_CENTRES) {
        run_distant_centres(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

/// A lost vote or a split vote can delay an election, so not every seed is in time.
#[test]
fn a_failover_between_distant_data_centres_usually_takes_less_than_a_second() {
    assert!(play(SEEDS_DISTANT_FAILOVER, run_distant_failover) as u64 > SEEDS_DISTANT_FAILOVER / 2);
}
