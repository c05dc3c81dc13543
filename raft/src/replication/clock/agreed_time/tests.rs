//! Tests which clock is trusted. They run under tokio's paused time.

use super::*;

const DAY_MS: i64 = 86_400_000;

/// The clocks of node 1, and the true time.
struct Fixture {
    right: Clock,
    wall: Clock,
    time: AgreedTime,
}

impl Fixture {
    fn new(ahead_ms: i64) -> Self {
        let clock = || Clock::simulated(Instant::now(), UnixMs(1_800_000_000_000));
        let (right, wall) = (clock(), clock());
        wall.set_ahead_ms(ahead_ms);
        let time = AgreedTime::new(1, wall.clone());
        Fixture { right, wall, time }
    }

    /// Records instant responses of nodes 2, 3 and so on, whose clocks are ahead by these amounts.
    fn record_clocks(&self, ahead_ms: &[i64]) {
        for (node, ahead_ms) in (2..).zip(ahead_ms) {
            let reported = self.right.now().0.saturating_add_signed(*ahead_ms);
            self.time.record(node, UnixMs(reported), Instant::now());
        }
        self.time.compare();
    }

    async fn advance(&self, seconds: u64) {
        for _ in 0..seconds * 10 {
            self.time.compare();
            tokio::time::advance(Duration::from_millis(100)).await;
        }
    }

    fn ahead_ms(&self) -> i64 {
        self.time.now().0.cast_signed() - self.right.now().0.cast_signed()
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_majority_of_clocks_overrules_the_local_clock() {
    let cases: [(i64, &[i64], i64); 8] = [
        (20_000, &[0, 0, 0], 0),
        (-20_000, &[0, 0], 0),
        (20_000, &[30, -DAY_MS, 0], 30),
        (0, &[DAY_MS, 0, 0], 0),
        (0, &[DAY_MS, -DAY_MS], 0),
        // A tie: neither half can be preferred.
        (20_000, &[0], 20_000),
        (0, &[0, DAY_MS, DAY_MS], 0),
        // The skew is within the tolerance.
        (500, &[0, 0, 0], 500),
    ];
    for (own, others, decides_by) in cases {
        let fixture = Fixture::new(own);
        fixture.record_clocks(others);
        assert_eq!(fixture.ahead_ms(), decides_by, "{own} beside {others:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_jump_is_accepted_only_after_it_has_persisted() {
    for jump in [4 * DAY_MS, -4 * DAY_MS] {
        let fixture = Fixture::new(0);
        for _ in 0..3 {
            fixture.wall.set_ahead_ms(jump);
            assert_eq!(
                fixture.ahead_ms(),
                0,
                "the jump is ignored even before the next comparison"
            );
            fixture.advance(9).await;
            assert_eq!((fixture.ahead_ms(), fixture.time.offsets_ms()[&1]), (0, jump));
            fixture.wall.set_ahead_ms(0);
            fixture.advance(1).await;
        }
        fixture.wall.set_ahead_ms(jump);
        fixture.advance(11).await;
        assert_eq!((fixture.ahead_ms(), fixture.time.offsets_ms()[&1]), (jump, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_jump_restarts_the_waiting_period() {
    let fixture = Fixture::new(0);
    for jump in [2_000, 4 * DAY_MS, -DAY_MS] {
        fixture.wall.set_ahead_ms(jump);
        fixture.advance(9).await;
        assert_eq!(fixture.ahead_ms(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_is_uncertain_if_half_of_the_clocks_are_behind() {
    let cases: [(&[i64], u64); 4] =
        [(&[-9_000], 9_000), (&[9_000], 0), (&[-400], 0), (&[-9_000, 0], 0)];
    for (others, uncertainty_ms) in cases {
        let fixture = Fixture::new(0);
        fixture.record_clocks(others);
        assert_eq!(fixture.time.uncertainty_ms(), uncertainty_ms, "{others:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_jump_that_a_majority_confirms_is_accepted_at_once_and_permanently() {
    let fixture = Fixture::new(0);
    fixture.wall.set_ahead_ms(3_000);
    fixture.record_clocks(&[3_000, 3_000]);
    assert_eq!(fixture.ahead_ms(), 3_000);
    fixture.record_clocks(&[3_000, 0]);
    assert_eq!(fixture.ahead_ms(), 3_000);
}

#[tokio::test(start_paused = true)]
async fn a_slow_response_does_not_count_as_clock_skew() {
    let fixture = Fixture::new(0);
    let (requested_at, reported) = (Instant::now(), fixture.right.now());
    tokio::time::advance(Duration::from_secs(4)).await;
    fixture.time.record(2, reported, requested_at);
    fixture.time.record(3, fixture.right.now(), requested_at);
    fixture.time.record(4, fixture.right.now().plus_ms(700), requested_at);
    let offsets = BTreeMap::from([(1, 0), (2, 0), (3, 0), (4, 700)]);
    assert_eq!(fixture.time.offsets_ms(), offsets);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_stays_overruled_while_others_are_silent() {
    let fixture = Fixture::new(DAY_MS);
    fixture.record_clocks(&[0, 0]);
    fixture.advance(60).await;
    assert_eq!(fixture.ahead_ms(), 0, "cut off from both");
    fixture.record_clocks(&[0]);
    assert_eq!(fixture.ahead_ms(), 0, "one of them is down");
    assert_eq!(fixture.time.offsets_ms(), [(1, DAY_MS), (2, 0)].into());
}

#[tokio::test(start_paused = true)]
async fn silent_and_removed_nodes_do_not_outvote_two_fresh_readings() {
    let fixture = Fixture::new(0);
    fixture.record_clocks(&[DAY_MS; 5]);
    fixture.advance(11).await;
    fixture.record_clocks(&[0, 0]);
    assert_eq!(fixture.ahead_ms(), 0);
    fixture.record_clocks(&[DAY_MS, DAY_MS]);
    fixture.time.retain(|_| false);
    fixture.time.compare();
    assert_eq!(fixture.ahead_ms(), 0);
}
