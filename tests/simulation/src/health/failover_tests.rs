//! A failover in three zones, where the witness may be the only node that can be elected.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::case::Layout;
use super::tests::idle;
use super::{Run, play_script};
use crate::schedule::grab;
use crate::{seeds, simulated};

const SOLD_WITHIN: Duration = Duration::from_secs(1);

/// A buyer's timeout, and the pause before the next attempt.
const ATTEMPT: Duration = Duration::from_millis(100);
const PAUSE: Duration = Duration::from_millis(10);

#[test]
fn sales_resume_within_a_second_if_only_the_witness_has_the_last_grab() {
    // With these lags, the witness also knows of the commit, and the follower has already stood.
    for lag_ms in [0, 150, 700] {
        check_failover(Duration::from_millis(lag_ms));
    }
}

fn check_failover(lag: Duration) {
    let script = async |run: &Run| {
        run.set_up().await?;
        let (sim, offer) = (&run.sim, &run.sim.offers[1].id);
        let process = |id| sim.process(id).expect("it runs");
        sim.net.cut(1, 3);
        grab(&process(1), offer, "last").await?;
        sleep(lag).await;
        sim.crash(1);
        let (survivor, crashed_at) = (process(3), Instant::now());
        while crashed_at.elapsed() < SOLD_WITHIN {
            if let Ok(Ok(granted)) = timeout(ATTEMPT, grab(&survivor, offer, "last")).await {
                let lost = || "the last grab was lost".to_owned();
                return granted.replayed.then_some(()).ok_or_else(lost);
            }
            sleep(PAUSE).await;
        }
        Err(format!("after a lag of {lag:?}, nothing was sold in time"))
    };
    for seed in 1..=seeds(2, 20) {
        let trace = simulated(seed, play_script(seed, idle(Layout::Three, &[]), script));
        assert!(trace.violation().is_none(), "{trace}");
    }
}
