//! The questions about a sheet that began as an export.

use super::*;

const HEADINGS: &str = "id,qty,starts_at,price,state,added,remaining";

/// The questions of the last row. The rows have these outcomes, and each sale is at version 2.
fn questions(file: &str, options: &SheetOptions, outcomes: &[Outcome]) -> Value {
    let mut sheet = sheet_with(file, options).unwrap();
    for (row, outcome) in sheet.rows.iter_mut().zip(outcomes) {
        let change = change("price.promotion_cents", 700, 900);
        let changes = Vec::from_iter((*outcome == Outcome::Changed).then_some(change));
        row.record(*outcome, changes, options.now);
    }

    let ids = sheet.related_ids(options).into_iter();
    let related = ids.map(|id| (id, json!({"version": 2}))).collect();
    sheet.find_questions(options, &related, false);
    json!(sheet.rows.pop().unwrap().questions)
}

#[test]
fn an_empty_start_is_meant_only_if_the_export_has_written_it() {
    use Outcome::{Exists, Valid};

    for (heading, version) in [(",version", ",1"), ("", "")] {
        for (first, last, expected) in [
            // The whole export goes into another cluster.
            (Valid, "b,5,,9,active,0,5", json!([])),
            (Valid, "b,5,,,stopped,0,5", json!([])),
            // The row is a copy, or was typed.
            (Exists, "b,5,,9,active,0,5", json!(["no_start"])),
            (Exists, "b,5,2127/11/12,,scheduled,0,5", json!(["no_price"])),
            (Valid, "b,5,,9,scheduled,0,5", json!(["no_start"])),
            (Valid, "b,5,,9,,,", json!(["no_start"])),
        ] {
            let file = format!(
                "{HEADINGS}{heading}\na,5,2127/11/11,9,scheduled,0,5{version}\n{last}{version}\n"
            );
            assert_eq!(questions(&file, &options(&[]), &[first, Valid]), expected, "{file}");
        }
    }
}

#[test]
fn a_plan_asks_before_a_row_with_an_older_version_changes_its_sale() {
    let mut plan = options(&[]);
    plan.mapping.plan = Some("weekly".parse().unwrap());
    let update = SheetOptions { update: true, ..options(&[]) };

    for (options, version, outcome, expected) in [
        (&plan, "1", Outcome::Changed, json!(["changed_since_export"])),
        (&plan, "1", Outcome::Exists, json!([])),
        (&plan, "2", Outcome::Changed, json!([])),
        (&plan, "", Outcome::Changed, json!([])),
        (&update, "", Outcome::Changed, json!(["changed_since_export"])),
    ] {
        let file = format!("{HEADINGS},version\na,5,2127/11/11,9,scheduled,0,5,{version}\n");
        assert_eq!(questions(&file, options, &[outcome]), expected, "{version:?} {outcome:?}");
    }
}
