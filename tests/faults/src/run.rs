//! Runs sales on one system, and injects their faults.
//!
//! Invariant: a sale starts, and its orders are read, only when all servers are healthy again after
//! the previous fault.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use crate::buyers::{Buyer, retry};
use crate::history::{Action, History, Order};
use crate::interrupt::sleep_until;
use crate::machines::Machines;
use crate::plan::{BUYERS_PER_HOST, Fault, Rhythm, STOCK, Sale};
use crate::systems::{Kind, SetUp, System};

/// The number of clients that share the last read.
const READERS: usize = 8;

/// How often a bystander is asked for the leader.
const WATCH_EVERY: Duration = Duration::from_millis(100);

/// A running system. It keeps its data from one sale to the next.
pub struct Contender {
    pub kind: Kind,
    system: Box<dyn System>,
    machines: Machines,
}

/// What one sale has left for the judge and the report.
pub struct Record {
    pub histories: Vec<History>,
    /// Whether another server led at any time after the fault had started.
    pub has_failed_over: bool,
    started: Instant,
}

impl Contender {
    pub fn start(kind: Kind, set_up: &SetUp, folder: &Path) -> Result<Self, String> {
        let mut machines = Machines::create(kind.zones(), folder)?;
        let system = kind.set_up(set_up, &mut machines)?;
        machines.start_missing();
        Ok(Self { kind, system, machines })
    }

    pub fn settings(&self) -> String {
        self.system.settings()
    }

    pub fn sell(&mut self, sale: &Sale) -> Record {
        self.wait_until_healthy();
        let buyers = self.machines.hosts.len() * BUYERS_PER_HOST;
        let promotions = sale.promotions(buyers);
        let mut admin = self.system.client(0);
        for promotion in &promotions {
            retry(|| admin.create_promotion(promotion, STOCK));
        }
        let history = |promotion: &String| History {
            promotion: promotion.clone(),
            stock: STOCK,
            calls: Vec::new(),
            remaining: None,
        };
        let mut histories: Vec<History> = promotions.iter().map(history).collect();

        let started = Instant::now();
        let has_failed_over = thread::scope(|scope| {
            let start_buyer = |number: usize| {
                let mut buyer = self.buyer(number / BUYERS_PER_HOST, started);
                let promotions = &promotions;
                scope.spawn(move || buyer.shop(number, sale, promotions))
            };
            let buyers: Vec<_> = (0..buyers).map(start_buyer).collect();
            let has_failed_over = self.inject_fault(sale, started);
            for buyer in buyers {
                for (promotion, call) in buyer.join().expect("the buyer finishes") {
                    histories[promotion].calls.push(call);
                }
            }
            has_failed_over
        });
        histories.retain(|history| !history.calls.is_empty());
        Record { histories, has_failed_over, started }
    }

    /// Starts the sale's fault and ends it. Returns whether another server has taken over.
    fn inject_fault(&mut self, sale: &Sale, started: Instant) -> bool {
        sleep_until(started + sale.fault_starts);
        let leader = retry(|| self.system.leader(0));
        let zones = self.machines.zones;
        let elsewhere: Vec<usize> =
            (0..zones.len()).filter(|host| zones[*host] != zones[leader]).collect();
        let other = elsewhere[sale.zone_choice % elsewhere.len()];
        let (system, machines) = (&*self.system, &mut self.machines);
        thread::scope(|scope| {
            // A failover may finish after the fault, and qiang may soon return the leadership.
            let watcher = scope.spawn(|| {
                while started.elapsed() < sale.ends {
                    if system.leader(other).is_ok_and(|now| now != leader) {
                        return true;
                    }
                    sleep_until(Instant::now() + WATCH_EVERY);
                }
                false
            });
            let fault_ends = Instant::now() + sale.fault_lasts;
            match sale.fault {
                Fault::KillLeader => machines.kill_server(leader),
                Fault::FreezeLeader | Fault::PauseLeader => machines.freeze_server(leader),
                Fault::StarveLeader => {
                    let rhythm = sale.rhythm.expect("a starvation has a rhythm");
                    starve(machines, leader, rhythm, fault_ends);
                }
                Fault::CutLeaderZone => machines.cut_off(zones[leader]),
                Fault::CutOtherZone => machines.cut_off(zones[other]),
                Fault::KillAll => machines.kill_all(),
            }
            sleep_until(fault_ends);
            machines.heal();
            watcher.join().expect("the watcher finishes")
        })
    }

    /// Adds the last read of every order and every counter to the histories.
    pub fn read_back(&mut self, record: &mut Record) {
        self.wait_until_healthy();
        let share = record.histories.len().div_ceil(READERS).max(1);
        thread::scope(|scope| {
            for (number, histories) in record.histories.chunks_mut(share).enumerate() {
                let mut reader = self.buyer(number % self.machines.hosts.len(), record.started);
                scope.spawn(move || {
                    for history in histories {
                        read_promotion(&mut reader, history);
                    }
                });
            }
        });
    }

    fn buyer(&self, host: usize, sale_started: Instant) -> Buyer {
        Buyer { client: self.system.client(host), sale_started }
    }

    fn wait_until_healthy(&mut self) {
        retry(|| {
            self.machines.assert_all_run();
            self.system.check_health()
        });
    }
}

fn starve(machines: &mut Machines, host: usize, rhythm: Rhythm, ends: Instant) {
    while Instant::now() < ends {
        machines.freeze_server(host);
        sleep_until(ends.min(Instant::now() + rhythm.frozen));
        machines.resume_server(host);
        sleep_until(ends.min(Instant::now() + rhythm.running));
    }
}

fn read_promotion(reader: &mut Buyer, history: &mut History) {
    let calls = history.calls.iter();
    let reserves = calls.filter(|call| call.action == Action::Reserve);
    let orders: Vec<Order> = reserves.map(|call| call.order.clone()).collect();
    for order in &orders {
        let read = reader.call(&history.promotion, order, Action::Read);
        history.calls.push(read);
    }
    history.remaining = Some(retry(|| reader.client.remaining(&history.promotion)));
}
