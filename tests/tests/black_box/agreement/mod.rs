//! The test in which all features meet. It drives a node through random writes of every kind. After
//! each *stretch* of writes, it reads the state in every way that exists, and all must agree.
//!
//! | module | contents |
//! |---|---|
//! | `sale` | the node, its clock, its SQL sink, and the ids that were used |
//! | `writes` | the table of writes; a new option of a promotion or an order goes here |
//! | `state` | the reference: what `GET` returns for each promotion and order |
//! | `readers` | one module for each other way to read; a new field goes into those that show it |
//! | `copies` | a restored backup and a rebuild from SQL |
//! | `report` | the comparison |
//!
//! `TEST_SEED=N` selects other writes, and an even seed uses MariaDB instead of PostgreSQL.
//! `AGREEMENT_STRETCHES=N` and `AGREEMENT_WRITES=N` run longer. The node chooses the seeds of its
//! draws itself, so two runs with one seed can differ after a draw. The test therefore prepares
//! each kind of write and of timed change itself, and demands none of them of the random writes.

mod copies;
mod readers;
mod report;
mod sale;
mod state;
mod writes;

use qiang_tests::Random;

use self::copies::Copies;
use self::report::Report;
use self::sale::Sale;
use self::state::State;
use self::writes::Writer;

const SEED: u64 = 1;

/// Enough for every kind of timed change, in about a minute.
const STRETCHES: u64 = 5;
const WRITES_PER_STRETCH: u64 = 80;

fn setting(name: &str, default: u64) -> u64 {
    let parse = |text: String| text.parse().expect("the setting is a whole number");
    std::env::var(name).map_or(default, parse)
}

#[test]
fn every_reader_agrees_after_random_writes_of_every_kind() {
    let (seed, stretches) = (setting("TEST_SEED", SEED), setting("AGREEMENT_STRETCHES", STRETCHES));
    let Some(mut sale) = Sale::open(seed) else {
        return;
    };
    let mut writer = Writer::new(Random::from_seed(seed));
    writer.write_every_kind(&mut sale);
    for stretch in 1..=stretches {
        let writes = 0..setting("AGREEMENT_WRITES", WRITES_PER_STRETCH);
        let succeeded = writes.filter(|_| writer.write(&mut sale)).count();
        assert!(succeeded > 0, "stretch {stretch} has changed nothing");
        if stretch == 1 {
            writer.prepare_timed_changes(&mut sale);
        }
        let report = read_in_every_way(&mut sale, stretch.is_multiple_of(2));
        report.assert_is_empty(&format!("after stretch {stretch} of seed {seed}"));
        if stretch == STRETCHES {
            let missing = sale.missing_timed_changes();
            assert!(missing.is_empty(), "never happened: {missing:?}");
        }
        sale.skip_time();
    }
}

/// With `restarts`, the readers run on a node that has just recovered from a crash.
fn read_in_every_way(sale: &mut Sale, restarts: bool) -> Report {
    loop {
        sale.wait_until_quiet();
        let (state, mut report) = (State::read(&sale.node, &sale.ids), Report::default());
        let position = sale.last_flow();
        if restarts {
            sale.node.kill();
            sale.node.restart();
        }
        readers::check_all(sale, &state, &mut report);
        let copies = Copies::take(sale);
        // The node purges in the background. If it did so meanwhile, the readers may differ.
        if sale.last_flow() == position {
            copies.check(sale, &state, &mut report);
            return report;
        }
    }
}
