//! Runs each schedule with several seeds. Where a schedule reaches its dangerous state only in some
//! seeds, the test also asserts that at least one did.

use crate::{
    run_full_disk, run_handed_over, run_held_up, run_left_behind, run_lost_voter, run_slow_clock,
    run_wrong_clock,
};

/// Seeds per schedule. Election timing is random, so only some seeds reach the dangerous state, and
/// few do with the slow clock.
const SEEDS_HELD_UP: u64 = 40;
const SEEDS_SLOW_CLOCK: u64 = 200;
const SEEDS_HANDED_OVER: u64 = 10;
const SEEDS_FULL_DISK: u64 = 20;
const SEEDS_LEFT_BEHIND: u64 = 10;
const SEEDS_WRONG_CLOCK: u64 = 8;

/// Runs a schedule and returns how many seeds reached the dangerous state.
fn play(seeds: u64, schedule: impl Fn(u64) -> Result<bool, String>) -> usize {
    let tempted = |seed: &u64| match schedule(*seed) {
        Ok(tempted) => tempted,
        Err(why) => panic!("seed {seed}: {why}"),
    };
    let count = (1..=seeds).filter(tempted).count();
    println!("the leader was tempted in {count} of {seeds} seeds");
    count
}

#[test]
fn a_leader_that_hears_late_tells_nothing_from_before_its_successors_sales() {
    assert!(
        play(SEEDS_HELD_UP, run_held_up) > 0,
        "openraft believed in no lease, so nothing was proved"
    );
}

#[test]
fn a_leader_whose_clock_is_slow_tells_nothing_from_before_its_successors_sales() {
    assert!(
        play(SEEDS_SLOW_CLOCK, run_slow_clock) > 0,
        "no successor came within the margin, so nothing was proved"
    );
}

#[test]
fn a_leader_that_has_handed_over_tells_nothing_from_before_its_heirs_sales() {
    assert!(
        play(SEEDS_HANDED_OVER, run_handed_over) > 0,
        "no heir came within the lease, so nothing was proved"
    );
}

#[test]
fn a_leader_whose_disk_is_full_has_a_successor_soon() {
    let sells = |seed: &u64| match run_full_disk(*seed) {
        Ok(sells) => sells,
        Err(why) => panic!("seed {seed}: {why}"),
    };
    let count = (1..=SEEDS_FULL_DISK).filter(sells).count() as u64;
    let both = 1..SEEDS_FULL_DISK;
    assert!(
        both.contains(&count),
        "it sold in {count} of {SEEDS_FULL_DISK}"
    );
}

#[test]
fn who_has_left_the_cluster_elects_nobody_that_was_left_behind() {
    assert!(
        play(SEEDS_LEFT_BEHIND, run_left_behind) > 0,
        "it knew that it did not lead, so nothing was proved"
    );
}

#[test]
fn who_follows_votes_in_the_place_of_a_voter_that_is_silent_for_long() {
    run_lost_voter(1).unwrap_or_else(|why| panic!("{why}"));
}

#[test]
fn one_wrong_clock_starts_ends_and_expires_nothing() {
    for seed in 1..=SEEDS_WRONG_CLOCK {
        run_wrong_clock(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}
