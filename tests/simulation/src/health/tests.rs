//! A few seeds, and the cases that every run of the tests must cover.

use std::time::Duration;

use super::case::Fault::{Cut, Down, Hangs, ShardsStop, Slow};
use super::case::{Case, Fault, Layout};
use super::play_case;
use crate::environment::machine::HANGS_UNNOTICED;
use crate::{run_health, seeds, simulated};

const PRIMARY: Layout = Layout::Primary { timeout_ms: 2_000 };

pub(super) fn idle(layout: Layout, faults: &[Fault]) -> Case {
    Case { layout, is_loaded: false, drains: false, faults: faults.to_vec(), repairs: false }
}

/// Asserts that the case passes, and whether its faults stop sales.
#[track_caller]
fn check(case: &Case, stops_sales: bool) {
    for seed in 1..=seeds(1, 10) {
        let trace = simulated(seed, play_case(seed, case.clone()));
        assert!(trace.violation().is_none(), "{trace}");
        let lines = trace.lines();
        let has_stopped = lines.iter().any(|it| it.ends_with("sales have stopped"));
        assert_eq!(has_stopped, stops_sales, "{}", lines.join("\n"));
    }
}

#[test]
fn the_status_and_raft_wait_tell_the_truth_in_every_layout() {
    for seed in 1..=seeds(4, 64) {
        run_health(seed).unwrap_or_else(|trace| panic!("{trace}"));
    }
}

#[test]
fn a_restart_is_not_safe_while_the_disk_of_an_idle_follower_hangs() {
    check(&idle(Layout::Four, &[Hangs(3)]), false);
}

#[test]
fn a_restart_is_not_safe_beside_a_slow_disk_a_broken_link_or_stopped_shards() {
    check(&idle(Layout::Three, &[Slow(3, Duration::from_secs(1))]), false);
    check(&idle(Layout::Three, &[Cut(5, 3)]), false);
    let mut drained = idle(Layout::Three, &[ShardsStop(3)]);
    drained.drains = true;
    check(&drained, false);
}

#[test]
fn a_leader_whose_disk_hangs_beside_a_dead_node_reports_the_outage_and_holds_expiry() {
    let mut case = idle(Layout::Four, &[Hangs(1), Down(4)]);
    (case.is_loaded, case.repairs) = (true, true);
    check(&case, true);
}

#[test]
fn a_stalled_leader_hands_over_within_the_primary_and_does_not_lead_again_for_30_s() {
    let mut case = idle(PRIMARY, &[Hangs(1)]);
    case.repairs = true;
    check(&case, false);
}

#[test]
fn an_idle_primary_continues_alone_when_the_disks_of_the_other_site_hang() {
    check(&idle(PRIMARY, &[Hangs(3), Hangs(4)]), false);
}

#[test]
fn the_nodes_stay_ready_when_all_disks_hang() {
    let mut case = idle(Layout::Three, &[Hangs(1), Hangs(3), Hangs(5)]);
    case.is_loaded = true;
    check(&case, true);
}

#[test]
fn the_run_fails_if_an_idle_node_does_not_notice_its_hanging_disk() {
    let case = idle(Layout::Four, &[Slow(3, HANGS_UNNOTICED)]);
    let violation = simulated(1, play_case(1, case)).violation();
    let violation = violation.expect("a violation");
    assert!(violation.contains("which was called safe"), "{violation}");
}

#[test]
fn each_node_can_stop_while_all_disks_are_just_fast_enough() {
    let faults = [1, 2, 3, 4].map(|id| Slow(id, Duration::from_millis(75)));
    let trace = simulated(1, play_case(1, idle(Layout::Four, &faults)));
    assert!(trace.violation().is_none(), "{trace}");
    let lines = trace.lines();
    let stops = lines.iter().filter(|it| it.contains("a restart is safe"));
    assert_eq!(stops.count(), 4, "{}", lines.join("\n"));
}

#[test]
fn a_node_that_is_cut_off_from_the_leader_reports_that_the_leader_cannot_commit() {
    run_health(24).unwrap_or_else(|trace| panic!("{trace}"));
}

#[test]
fn a_leader_without_a_quorum_reports_the_outage_although_its_queue_is_full() {
    run_health(4_000_143).unwrap_or_else(|trace| panic!("{trace}"));
}

#[test]
fn sales_continue_while_the_syncs_of_a_data_centre_outlast_an_election_timeout() {
    let faults = [3, 4].map(|id| Slow(id, Duration::from_millis(1_300)));
    check(&idle(Layout::Four, &faults), false);
}

#[test]
fn commits_that_are_too_late_for_a_backlog_of_grabs_count_as_a_stop() {
    let faults = [1, 3].map(|id| Slow(id, Duration::from_millis(2_200)));
    let mut case = idle(Layout::Four, &faults);
    case.is_loaded = true;
    let trace = simulated(1, play_case(1, case));
    assert!(trace.violation().is_none(), "{trace}");
}

#[test]
fn expiry_is_held_while_a_stalled_disk_and_a_slow_one_make_all_nodes_unready() {
    run_health(40).unwrap_or_else(|trace| panic!("{trace}"));
}
