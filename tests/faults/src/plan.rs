//! The sales of a run: the fault of each, and what its buyers want.
//!
//! Invariant: the seed alone determines the plan, so every system gets the same one.

use std::time::Duration;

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

/// The shortest fault. Sentinel needs 2 to 3 s for a failover.
pub const FAULT_MIN: Duration = Duration::from_secs(4);

/// The shortest cut of the leader's zone. It outlasts a failover even if the Sentinels split their
/// vote once.
pub const LEADER_CUT_MIN: Duration = Duration::from_secs(9);

/// The seed delays and lengthens each fault by up to this much, so that faults meet the servers'
/// timers in different phases.
pub const JITTER: Duration = Duration::from_secs(1);

/// How long buyers arrive before a fault.
const BEFORE_FAULT_MIN: Duration = Duration::from_millis(500);

/// How long buyers arrive after a fault has ended.
const AFTER_FAULT: Duration = Duration::from_secs(3);

/// A kind of fault. Valkey's leader is its primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// SIGKILL for the leader, which starts again when the fault ends.
    KillLeader,
    /// SIGSTOP for the leader, and SIGCONT when the fault ends.
    FreezeLeader,
    /// No packet enters or leaves the leader's zone.
    CutLeaderZone,
    /// No packet enters or leaves another zone.
    CutOtherZone,
    /// SIGKILL for all processes, which start again at once.
    KillAll,
}

impl Fault {
    const ALL: [Self; 5] = [
        Self::KillLeader,
        Self::FreezeLeader,
        Self::CutLeaderZone,
        Self::CutOtherZone,
        Self::KillAll,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::KillLeader => "leader killed",
            Self::FreezeLeader => "leader frozen",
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
    /// No buyer starts a purchase after this time.
    pub ends: Duration,
    /// Chooses the zone of [`Fault::CutOtherZone`].
    pub zone_choice: usize,
    random: Random,
}

/// One visit of a buyer to the shop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Purchase {
    pub due: Duration,
    pub quantity: u64,
    pub is_cancelled: bool,
}

impl Sale {
    /// One sale for each kind of fault, in a random order.
    pub fn round(round: u64, random: &mut Random) -> Vec<Self> {
        let mut faults = Fault::ALL;
        faults.sort_by_cached_key(|_| random.bits());
        let sale = |(fault, number)| {
            let lasts = match fault {
                Fault::KillAll => Duration::ZERO,
                Fault::CutLeaderZone => LEADER_CUT_MIN + up_to(JITTER, random),
                _ => FAULT_MIN + up_to(JITTER, random),
            };
            Self::new(format!("{round}.{number}"), fault, lasts, random)
        };
        faults.into_iter().zip(1..).map(sale).collect()
    }

    pub fn new(name: String, fault: Fault, lasts: Duration, random: &mut Random) -> Self {
        let fault_starts = BEFORE_FAULT_MIN + up_to(JITTER, random);
        Self {
            name,
            fault,
            fault_starts,
            fault_lasts: lasts,
            ends: fault_starts + lasts + AFTER_FAULT,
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

fn up_to(bound: Duration, random: &mut Random) -> Duration {
    Duration::from_micros(random.below(bound.as_micros() as u64))
}
