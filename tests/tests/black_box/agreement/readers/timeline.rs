//! `GET /v1/timeline`, for each promotion and for all together.

use qiang_tests::comes_true;
use serde_json::{Value, json};

use super::replay::{ALL, Replay};
use crate::agreement::report::Report;
use crate::agreement::sale::{Sale, WITHIN};
use crate::agreement::state::{State, list, number};

const TOTALS: [&str; 8] =
    ["orders", "granted", "confirmed", "expired", "cancelled", "refunded", "exchanged", "waiting"];

fn totals(of: &Value) -> Value {
    TOTALS.map(|name| (name, number(&of[name]))).into_iter().collect()
}

pub fn check(sale: &Sale, state: &State, replay: &Replay, report: &mut Report) {
    let expected = |id: &str| totals(replay.totals.get(id).unwrap_or(&Value::Null));
    // The range reaches to the present, so that the last step has the current stock.
    let to = sale.time_in(1000);
    let read =
        |query: &str| sale.node.get(&format!("/v1/timeline?steps=2&to={to}{query}")).expect(200);
    // The timeline lags behind the log.
    let mut all = Value::Null;
    comes_true(WITHIN / 10, || {
        all = totals(&read("")["totals"]);
        all == expected(ALL)
    });
    report.compare("timeline", "all", &expected(ALL), &all);
    for (id, promotion) in &state.promotions {
        let timeline = read(&format!("&promotion_id={id}"));
        report.compare("timeline", id, &expected(id), &totals(&timeline["totals"]));
        if let Some(remaining) = list(&timeline["steps"]["remaining"]).last() {
            let [expected, found] =
                [&promotion["remaining"], remaining].map(|it| json!({"remaining": it}));
            report.compare("timeline", id, &expected, &found);
        }
    }
}
