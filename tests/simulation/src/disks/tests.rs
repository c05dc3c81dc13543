//! Each layout with faults of less than a minute, and single seeds for special cases. `./dev
//! nightly` runs all cases, and hanging and slow disks also for an hour.

use std::time::Duration;

use crate::{run_hanging_disk, run_rolled_back_disks, run_slow_disks};

#[test]
fn a_hanging_disk_costs_no_more_than_a_dead_node_in_every_layout() {
    // A leader hands over after 12 s. In the first case, its queues then have time to overflow.
    for (seed, seconds) in (1..).zip([55, 15, 15, 15, 15]) {
        run_hanging_disk(seed, Duration::from_secs(seconds))
            .unwrap_or_else(|trace| panic!("{trace}"));
    }
}

#[test]
fn a_learner_with_a_delayed_read_view_has_every_order_after_the_repair() {
    run_hanging_disk(2_000_021, Duration::from_mins(2)).unwrap_or_else(|trace| panic!("{trace}"));
}

#[test]
fn slow_disks_elect_a_leader_in_every_layout() {
    for seed in 1..=5 {
        run_slow_disks(seed, Duration::from_secs(10)).unwrap_or_else(|trace| panic!("{trace}"));
    }
}

#[test]
fn rolled_back_disks_lose_no_order_beside_a_voter_that_has_them() {
    // Three zones, four nodes, and a primary.
    for seed in [1, 2, 8] {
        run_rolled_back_disks(seed, Duration::ZERO).unwrap_or_else(|trace| panic!("{trace}"));
    }
}

#[test]
fn sales_resume_after_a_power_cut_with_a_diverged_node_in_either_group() {
    for seed in [3, 6] {
        run_rolled_back_disks(seed, Duration::ZERO).unwrap_or_else(|trace| panic!("{trace}"));
    }
}

#[test]
fn a_removed_or_stopped_voter_does_not_hold_up_rolled_back_nodes() {
    for seed in [5, 11] {
        run_rolled_back_disks(seed, Duration::ZERO).unwrap_or_else(|trace| panic!("{trace}"));
    }
}

#[test]
fn a_node_with_other_entries_under_the_leaders_ids_is_reported() {
    // Four nodes, and three zones.
    for seed in [22, 16] {
        let trace =
            run_rolled_back_disks(seed, Duration::ZERO).unwrap_or_else(|trace| panic!("{trace}"));
        assert!(trace.lines().concat().contains("the election is repeated"), "{trace}");
    }
}
