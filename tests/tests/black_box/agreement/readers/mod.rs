//! One module for each way to read the state. Each adds to the report where it differs from the
//! reference. None of them changes the state.

pub mod availability;
mod changes;
mod csv;
mod flows;
pub mod lists;
mod money;
mod redis;
mod replay;
pub mod snapshot;
mod sql;
mod timeline;

use self::replay::Replay;
use super::report::Report;
use super::sale::Sale;
use super::state::State;

pub fn check_all(sale: &Sale, state: &State, report: &mut Report) {
    lists::check_orders("lists", &sale.node, state, report);
    lists::check_promotions("lists", &sale.node, state, report);
    availability::check(sale, state, report);
    redis::check(sale, state, report);
    csv::check(sale, state, report);
    snapshot::check(sale, state, report);
    let feed = sale.node.changes("");
    let replay = Replay::of(&feed);
    changes::check(sale, state, (&feed, &replay), report);
    timeline::check(sale, state, &replay, report);
    flows::check(sale, state, report);
    sql::check(sale, state, report);
}
