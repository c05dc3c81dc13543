//! Faults that the random run does not have: a disk that hangs now and then, a closed peer port,
//! and syncs that matter only with another request timeout.

use std::time::Duration;

use qiang_node::service::Service;
use qiang_raft::Cause;
use tokio::time::sleep;

use super::case::Layout;
use super::tests::idle;
use super::{KNOWN_AFTER, POLL_INTERVAL, PROMPT, Run, play_script};
use crate::environment::machine::Process;
use crate::schedule::grab;
use crate::{seeds, simulated};

/// Runs `script` on a healthy cluster of three nodes, which node 1 leads.
#[track_caller]
fn check(script: &impl AsyncFn(&Run) -> Result<(), String>) {
    for seed in 1..=seeds(1, 10) {
        let script = async |run: &Run| {
            run.set_up().await?;
            script(run).await
        };
        let trace = simulated(seed, play_script(seed, idle(Layout::Three, &[]), script));
        assert!(trace.violation().is_none(), "{trace}");
    }
}

fn ensure(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}

#[test]
fn a_restart_is_not_safe_between_two_hangs_of_a_disk() {
    check(&async |run| {
        for _ in 0..2 {
            run.sim.stall_disk(3, Duration::MAX);
            sleep(Duration::from_secs(6)).await;
            run.sim.stall_disk(3, Duration::ZERO);
            for _ in 0..4 {
                sleep(POLL_INTERVAL).await;
                let is_safe = run.look().await.is_restart_safe();
                ensure(!is_safe, "a restart is called safe between two hangs")?;
            }
        }
        run.wait_until_safe().await
    });
}

#[test]
fn a_follower_is_ready_only_while_its_grabs_reach_the_leader() {
    check(&async |run| {
        let sim = &run.sim;
        let process = |id| sim.process(id).expect("it runs");
        // The closed port refuses only new connections, so node 3 must lose its old ones.
        sim.net.stop_listening(1);
        sim.crash(3);
        sim.start(3, false).await;
        sleep(KNOWN_AFTER).await;
        let (follower, offer) = (process(3), &sim.offers[1].id);
        let status = follower.node.status();
        let follows = status.readiness_statuses()[0].has_quorum;
        ensure(follows, "node 3 gets no heartbeats")?;
        let is_granted = grab(&follower, offer, "closed").await.is_ok();
        ensure(!is_granted, "the port is not closed")?;
        ensure(status.why_not_ready().is_some(), "node 3 stays ready")?;
        ensure(status.why_not_selling().is_some(), "node 3 claims to sell")?;
        let Process { life, node, .. } = process(1);
        let is_leader_ready = node.status().why_not_ready().is_none();
        ensure(is_leader_ready, "the leader is not ready")?;

        sim.net.listen(1, life, node);
        run.wait_until_safe().await?;
        ensure(status.why_not_ready().is_none(), "node 3 stays unready")?;
        grab(&follower, offer, "open").await.map(drop)
    });
}

/// Gives each node a service with this request timeout, and slow syncs. Then buyers start.
async fn slow_down(run: &Run, timeout: Duration, sync: Duration) {
    for (id, Process { life, node, .. }) in run.sim.processes() {
        let serve = life.spawn(async move { drop(Service::new(node, timeout)) });
        serve.await.expect("it is not killed");
        run.sim.stall_disk(id, sync);
    }
    // A backlog behind slow disks does hold expiry, and a simulated queue may have only three
    // places. So at most two grabs arrive during a sync.
    tokio::spawn(run.buyers.clone().run_with_pause(sync * 3 / 4));
    sleep(KNOWN_AFTER).await;
}

#[test]
fn commits_that_outlast_a_shorter_request_timeout_stop_sales_but_hold_no_expiry() {
    check(&async |run| {
        slow_down(run, Duration::from_secs(1), Duration::from_millis(1_300)).await;
        let sight = run.look().await;
        sight.check_reports_stop(&run.case)?;
        for (_, Process { node, .. }) in run.sim.processes() {
            let cause = node.status().why_not_selling().map(|stop| stop.cause);
            ensure(cause == Some(Cause::DiskStalled), "no disk is blamed")?;
        }
        let are_ready = sight.0.iter().all(|answer| answer.is_ready);
        ensure(are_ready, "slow disks make a node unready")?;

        for id in run.case.layout.nodes() {
            run.sim.stall_disk(*id, Duration::ZERO);
        }
        sleep(Duration::from_secs(3)).await;
        run.expect_sale(PROMPT, "with fast disks").await?;
        let sells = run.look().await.selling_leader().is_some();
        ensure(sells, "the stop is still reported")?;
        ensure(run.expiry_holder().is_none(), "expiry is held")
    });
}
