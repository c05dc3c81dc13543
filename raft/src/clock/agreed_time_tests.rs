//! Which clock is believed, under tokio's paused time.

use super::*;

const DAY_MS: i64 = 86_400_000;

/// Node 1, and the true time.
struct Told {
    right: Clock,
    wall: Clock,
    time: AgreedTime,
}

impl Told {
    fn starts(ahead_ms: i64) -> Self {
        let clock = || Clock::simulated(Instant::now(), UnixMs(1_800_000_000_000));
        let (right, wall) = (clock(), clock());
        wall.set_ahead_ms(ahead_ms);
        let time = AgreedTime::new(1, wall.clone());
        Told { right, wall, time }
    }

    /// Nodes 2, 3 and so on say at once that their clocks are so far ahead.
    fn hears(&self, ahead_ms: &[i64]) {
        for (node, ahead_ms) in (2..).zip(ahead_ms) {
            let shown = self.right.now().0.saturating_add_signed(*ahead_ms);
            self.time.note(node, UnixMs(shown), Instant::now());
        }
        self.time.compare();
    }

    async fn waits(&self, seconds: u64) {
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
async fn a_clock_is_overruled_by_more_than_half_of_all_and_by_no_fewer() {
    let cases: [(i64, &[i64], i64); 8] = [
        (20_000, &[0, 0, 0], 0),
        (-20_000, &[0, 0], 0),
        (20_000, &[30, -DAY_MS, 0], 30),
        (0, &[DAY_MS, 0, 0], 0),
        (0, &[DAY_MS, -DAY_MS], 0),
        // Nobody can say which half is right.
        (20_000, &[0], 20_000),
        (0, &[0, DAY_MS, DAY_MS], 0),
        // So little is no difference.
        (500, &[0, 0, 0], 500),
    ];
    for (own, others, decides_by) in cases {
        let told = Told::starts(own);
        told.hears(others);
        assert_eq!(told.ahead_ms(), decides_by, "{own} beside {others:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_jump_is_not_followed_for_a_moment_and_is_once_it_has_lasted() {
    for jump in [4 * DAY_MS, -4 * DAY_MS] {
        let told = Told::starts(0);
        for _ in 0..3 {
            told.wall.set_ahead_ms(jump);
            assert_eq!(told.ahead_ms(), 0, "not even until the next beat");
            told.waits(9).await;
            assert_eq!((told.ahead_ms(), told.time.offsets_ms()[&1]), (0, jump));
            told.wall.set_ahead_ms(0);
            told.waits(1).await;
        }
        told.wall.set_ahead_ms(jump);
        told.waits(11).await;
        assert_eq!((told.ahead_ms(), told.time.offsets_ms()[&1]), (jump, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_jump_has_to_last_by_itself() {
    let told = Told::starts(0);
    for jump in [2_000, 4 * DAY_MS, -DAY_MS] {
        told.wall.set_ahead_ms(jump);
        told.waits(9).await;
        assert_eq!(told.ahead_ms(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn where_half_of_the_clocks_say_that_it_is_earlier_that_is_in_doubt() {
    let cases: [(&[i64], u64); 4] = [
        (&[-9_000], 9_000),
        (&[9_000], 0),
        (&[-400], 0),
        (&[-9_000, 0], 0),
    ];
    for (others, doubt_ms) in cases {
        let told = Told::starts(0);
        told.hears(others);
        assert_eq!(told.time.doubt_ms(), doubt_ms, "{others:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_jump_that_most_clocks_make_is_followed_at_once_and_for_good() {
    let told = Told::starts(0);
    told.wall.set_ahead_ms(3_000);
    told.hears(&[3_000, 3_000]);
    assert_eq!(told.ahead_ms(), 3_000);
    told.hears(&[3_000, 0]);
    assert_eq!(told.ahead_ms(), 3_000);
}

#[tokio::test(start_paused = true)]
async fn a_slow_answer_accuses_no_clock_that_may_be_right() {
    let told = Told::starts(0);
    let (asked_at, shown) = (Instant::now(), told.right.now());
    tokio::time::advance(Duration::from_secs(4)).await;
    told.time.note(2, shown, asked_at);
    told.time.note(3, told.right.now(), asked_at);
    told.time.note(4, told.right.now().plus_ms(700), asked_at);
    let offsets = BTreeMap::from([(1, 0), (2, 0), (3, 0), (4, 700)]);
    assert_eq!(told.time.offsets_ms(), offsets);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_stays_overruled_while_others_are_silent() {
    let told = Told::starts(DAY_MS);
    told.hears(&[0, 0]);
    told.waits(60).await;
    assert_eq!(told.ahead_ms(), 0, "cut off from both");
    told.hears(&[0]);
    assert_eq!(told.ahead_ms(), 0, "one of them is down");
    assert_eq!(told.time.offsets_ms(), [(1, DAY_MS), (2, 0)].into());
}

#[tokio::test(start_paused = true)]
async fn silent_nodes_do_not_outvote_two_that_answer_nor_do_those_that_have_left() {
    let told = Told::starts(0);
    told.hears(&[DAY_MS; 5]);
    told.waits(11).await;
    told.hears(&[0, 0]);
    assert_eq!(told.ahead_ms(), 0);
    told.hears(&[DAY_MS, DAY_MS]);
    told.time.keep(|_| false);
    told.time.compare();
    assert_eq!(told.ahead_ms(), 0);
}
