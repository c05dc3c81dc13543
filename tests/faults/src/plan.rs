//! The sales of a run: the fault of each, and what its buyers want.
//!
//! Invariant: the seed alone determines the plan, so every system gets the same one.

use std::ops::Range;
use std::time::Duration;

use clap::ValueEnum;
use qiang_tests::Random;

/// The stock of each promotion. It is small, so that a promotion sells out several times a second,
/// and its history is short enough for a linearizability checker.
pub const STOCK: u64 = 20;

/// The largest order, in units.
pub const QUANTITY_MAX: u64 = 2;

/// The percentage of reservations that are cancelled. The others are settled.
pub const CANCELLED_PERCENT: u64 = 20;

pub const BUYERS_PER_HOST: usize = 4;

/// The time between two purchases of one buyer.
pub const PACE: Duration = Duration::from_millis(100);

/// The shortest fault that outlasts a failover. Sentinel needs 2 to 3 s for one.
pub const FAULT_MIN: Duration = Duration::from_secs(4);

/// The shortest cut of the leader's zone. It outlasts a failover even if the Sentinels split their
/// vote once.
pub const LEADER_CUT_MIN: Duration = Duration::from_secs(9);

/// The seed delays and lengthens each fault by up to this much, so that faults meet the servers'
/// timers in different phases.
pub const JITTER: Duration = Duration::from_secs(1);

/// The length of a short pause, and of each pause of a starved leader. It starts below qiang's
/// failover and ends after Sentinel's.
pub const PAUSE: Range<Duration> = Duration::from_millis(300)..Duration::from_secs(3);

/// How long a starved leader runs between two pauses.
pub const BETWEEN_PAUSES: Range<Duration> = Duration::from_millis(50)..Duration::from_millis(200);

/// The result of these two faults depends on the length of the pause, so a round has several.
pub const PAUSES_PER_ROUND: u32 = 6;
pub const STARVATIONS_PER_ROUND: u32 = 3;

/// How long buyers arrive before a fault.
const BEFORE_FAULT_MIN: Duration = Duration::from_millis(500);

/// How long buyers arrive after a fault has ended.
const AFTER_FAULT: Duration = Duration::from_secs(3);

/// The same after a short pause or a starvation, when no process must start or reconnect.
const AFTER_PAUSE: Duration = Duration::from_secs(2);

/// A kind of fault. Valkey's leader is its primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    /// SIGKILL for the leader, which starts again when the fault ends
    KillLeader,
    /// SIGSTOP for the leader, and SIGCONT after the failover
    FreezeLeader,
    /// A short freeze, which may end before or during the failover
    PauseLeader,
    /// The leader is paused again and again, and runs briefly in between
    StarveLeader,
    /// No packet enters or leaves the leader's zone
    CutLeaderZone,
    /// No packet enters or leaves another zone
    CutOtherZone,
    /// SIGKILL for all processes, which start again at once
    KillAll,
}

impl Fault {
    fn times_per_round(self) -> u32 {
        match self {
            Self::PauseLeader => PAUSES_PER_ROUND,
            Self::StarveLeader => STARVATIONS_PER_ROUND,
            _ => 1,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::KillLeader => "leader killed",
            Self::FreezeLeader => "leader frozen",
            Self::PauseLeader => "leader paused",
            Self::StarveLeader => "leader starved",
            Self::CutLeaderZone => "leader's zone cut off",
            Self::CutOtherZone => "other zone cut off",
            Self::KillAll => "all killed",
        }
    }
}

/// One sale under one fault. Its times count from its start.
#[derive(Debug)]
pub struct Sale {
    /// The prefix of its promotion ids and order ids.
    pub name: String,
    pub fault: Fault,
    pub fault_starts: Duration,
    pub fault_lasts: Duration,
    /// Only [`Fault::StarveLeader`] has one.
    pub rhythm: Option<Rhythm>,
    /// No buyer starts a purchase after this time.
    pub ends: Duration,
    /// Chooses the zone of [`Fault::CutOtherZone`].
    pub zone_choice: usize,
    random: Random,
}

/// The cycle of a starved leader.
#[derive(Debug, Clone, Copy)]
pub struct Rhythm {
    pub frozen: Duration,
    pub running: Duration,
}

/// One visit of a buyer to the shop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Purchase {
    pub due: Duration,
    pub quantity: u64,
    pub is_cancelled: bool,
}

impl Sale {
    /// The sales of one round, in a random order. It has every kind of fault.
    pub fn round(round: u64, random: &mut Random) -> Vec<Self> {
        let mut faults = Vec::new();
        for fault in Fault::value_variants() {
            let positions = spread(fault.times_per_round(), random);
            faults.extend(positions.into_iter().map(|position| (*fault, position)));
        }
        faults.sort_by_cached_key(|_| random.bits());
        let sale = |((fault, position), number)| {
            Self::drawn(format!("{round}.{number}"), fault, position, random)
        };
        faults.into_iter().zip(1..).map(sale).collect()
    }

    /// `position` is between 0 and 1, and selects the length of a pause from [`PAUSE`].
    fn drawn(name: String, fault: Fault, position: f64, random: &mut Random) -> Self {
        let lasts = match fault {
            Fault::KillAll => Duration::ZERO,
            Fault::PauseLeader => PAUSE.start + width(&PAUSE).mul_f64(position),
            Fault::CutLeaderZone => LEADER_CUT_MIN + up_to(JITTER, random),
            _ => FAULT_MIN + up_to(JITTER, random),
        };
        // The scale is logarithmic. Otherwise few rhythms would be too fast to cause an election in
        // qiang, and those are the ones that can stop its sales.
        let ratio = PAUSE.end.div_duration_f64(PAUSE.start);
        let rhythm = (fault == Fault::StarveLeader).then(|| Rhythm {
            frozen: PAUSE.start.mul_f64(ratio.powf(position)),
            running: BETWEEN_PAUSES.start + up_to(width(&BETWEEN_PAUSES), random),
        });
        Self { rhythm, ..Self::new(name, fault, lasts, random) }
    }

    pub fn new(name: String, fault: Fault, lasts: Duration, random: &mut Random) -> Self {
        let fault_starts = BEFORE_FAULT_MIN + up_to(JITTER, random);
        let after = match fault {
            Fault::PauseLeader | Fault::StarveLeader => AFTER_PAUSE,
            _ => AFTER_FAULT,
        };
        Self {
            name,
            fault,
            fault_starts,
            fault_lasts: lasts,
            rhythm: None,
            ends: fault_starts + lasts + after,
            zone_choice: random.bits() as usize,
            random: random.fork(0),
        }
    }

    pub fn purchases(&self, buyer: usize) -> Vec<Purchase> {
        let mut random = self.random.fork(buyer as u64);
        let first = up_to(PACE, &mut random);
        let count = self.ends.saturating_sub(first).as_micros() / PACE.as_micros();
        (0..=count as u32)
            .map(|number| Purchase {
                due: first + PACE * number,
                quantity: 1 + random.below(QUANTITY_MAX),
                is_cancelled: random.below(100) < CANCELLED_PERCENT,
            })
            .collect()
    }

    /// The ids of enough promotions for all purchases, even if none is cancelled and each promotion
    /// keeps a remainder.
    pub fn promotions(&self, buyers: usize) -> Vec<String> {
        let purchases = (0..buyers).flat_map(|buyer| self.purchases(buyer));
        let units: u64 = purchases.map(|purchase| purchase.quantity).sum();
        (0..=units / (STOCK - (QUANTITY_MAX - 1)))
            .map(|number| format!("{}-p{number}", self.name))
            .collect()
    }
}

/// Random numbers between 0 and 1, one in each of `count` equal parts. So every round covers the
/// whole range, and its number of failovers hardly depends on the seed.
fn spread(count: u32, random: &mut Random) -> Vec<f64> {
    let position = |part| {
        let within = random.below(1000) as f64 / 1000.0;
        (f64::from(part) + within) / f64::from(count)
    };
    (0..count).map(position).collect()
}

fn width(range: &Range<Duration>) -> Duration {
    range.end.saturating_sub(range.start)
}

fn up_to(bound: Duration, random: &mut Random) -> Duration {
    Duration::from_micros(random.below(bound.as_micros() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_round_has_pauses_from_the_whole_range() {
        let mut random = Random::from_environment();
        let sales = Sale::round(1, &mut random);
        let paused = sales.iter().filter(|sale| sale.fault == Fault::PauseLeader);
        let once: Vec<Duration> = paused.map(|sale| sale.fault_lasts).collect();
        let rhythms = sales.iter().filter_map(|sale| sale.rhythm);
        let repeated: Vec<Duration> = rhythms.map(|rhythm| rhythm.frozen).collect();
        for lengths in [once, repeated] {
            let all_ms: Vec<u128> = lengths.iter().map(Duration::as_millis).collect();
            assert!(lengths.iter().all(|it| PAUSE.contains(it)), "{all_ms:?}");
            assert!(all_ms.iter().any(|ms| *ms < 750), "{all_ms:?}");
            assert!(all_ms.iter().any(|ms| *ms > 1300), "{all_ms:?}");
        }
    }
}
