//! The questions about two sales of one SKU that both have a row.

use super::*;

/// The sales that the second row is asked about. It has these `changes`, and overlaps the sale of
/// the first row, which is in this `state` and differs from its row in these `fields`.
fn asked(state: &str, fields: &[&str], changes: &[Change]) -> Value {
    let options = options(&[]);
    let mut sheet = sheet_with("id,SKU,qty\nK1,K,5\nK2,K,5\n", &options).unwrap();

    let difference = |field: &&str| json!({"field": field, "sheet": null, "live": null});
    let differences: Value = fields.iter().map(difference).collect();
    let live = json!({"state": state, "differences": differences, "starts_at": EIGHT});
    sheet.rows[0].live = serde_json::from_value(live).unwrap();
    sheet.rows[0].record(Outcome::Exists, Vec::new(), options.now);

    let outcome = if changes.is_empty() { Outcome::Valid } else { Outcome::Changed };
    sheet.rows[1].record(outcome, changes.to_vec(), options.now);
    sheet.rows[1].relate("K2", vec!["K1".to_owned()]);

    sheet.find_questions(&options, &HashMap::new(), false);
    let overlaps = sheet.questions.iter().filter(|own| own.code != Warning::ChangesTerms);
    overlaps.map(|question| json!([question.code, question.others])).collect()
}

fn overlap() -> Value {
    json!([["new_overlap", [{"promotion_id": "K1", "starts_at": EIGHT, "ends_at": null}]]])
}

#[test]
fn an_overlap_with_a_sale_that_differs_from_its_row_is_asked_about() {
    for field in ["starts_at", "ends_at", "sku_ids", "pools"] {
        assert_eq!(asked("scheduled", &[field], &[]), overlap(), "{field}");
    }
    assert_eq!(asked("scheduled", &["quantity"], &[]), json!([]));
    assert_eq!(asked("stopped", &["starts_at"], &[]), json!([]));

    let restocked = change("quantity", 4, 5);
    assert_eq!(asked("scheduled", &["starts_at"], &[restocked]), json!([]));
}

#[test]
fn a_sale_that_leaves_its_pool_is_asked_about() {
    for (old, new, expected) in [
        (json!(["P"]), json!(null), overlap()),
        (json!(["P"]), json!(["Q"]), overlap()),
        (json!(["P"]), json!(["P", "Q"]), json!([])),
        (json!(null), json!(["P"]), json!([])),
    ] {
        let change = change("pools", &old, &new);
        assert_eq!(asked("scheduled", &[], &[change]), expected, "{old} to {new}");
    }
}
