//! The short run on qiang that CI makes.

use std::process::Command;
use std::time::Duration;

use qiang_tests::{Network, Random, binary, skip, skip_missing};

use crate::history::{Action, Outcome};
use crate::judge::judge;
use crate::plan::{Fault, Sale};
use crate::run::Contender;
use crate::systems::{Kind, SetUp};

/// Long enough for qiang's failover.
const CUT: Duration = Duration::from_secs(2);

#[test]
fn qiang_loses_nothing_when_its_leader_is_cut_off_and_all_nodes_are_killed() {
    if Command::new("ip").arg("-V").output().is_err() {
        return skip_missing("iproute2");
    }
    if let Err(why) = Network::create() {
        return skip(&why);
    }
    let mut random = Random::from_environment();
    let folder = tempfile::tempdir().unwrap();
    let set_up = SetUp { qiang: binary(), valkey_settings: Vec::new() };
    let mut qiang = Contender::start(Kind::Qiang, &set_up, &folder.path().join("qiang")).unwrap();
    let faults = [(Fault::CutLeaderZone, CUT), (Fault::KillAll, Duration::ZERO)];
    let records = faults.map(|(fault, lasts)| {
        qiang.sell(&Sale::new(format!("{fault:?}"), fault, lasts, &mut random))
    });
    let mut histories = Vec::new();
    for mut record in records {
        qiang.read_back(&mut record);
        histories.extend(record.histories);
    }
    let found = judge(&histories);
    assert!(found.is_clean(), "{found:?}");

    // The judge must notice an error that is planted in these very histories.
    let mut calls = histories.iter_mut().flat_map(|history| &mut history.calls);
    let paid = calls.find(|call| call.action == Action::Read && call.outcome == Outcome::Paid);
    paid.expect("a paid order").outcome = Outcome::Missing;
    assert_eq!(judge(&histories).lost_paid, 1);
}
