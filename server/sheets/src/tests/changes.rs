//! Which changes of an existing sale are questions.

use super::*;

const ROW: &str = "id,qty,SKU,price,ipv6_prefix\na,5,M,9,48\n";

/// The questions about a file's last row, if it makes these changes to the promotion `existing`.
fn asked_of(file: &str, existing: &Value, changes: &[Change]) -> Value {
    let options = SheetOptions { update: true, ..options(&[]) };
    let mut sheet = sheet_with(file, &options).unwrap();
    sheet.rows[0].record(Outcome::Changed, changes.to_vec(), options.now);

    let related = sheet.related_ids(&options).into_iter().map(|id| (id, existing.clone()));
    sheet.find_questions(&options, &related.collect(), false);
    json!(sheet.rows[0].questions)
}

fn is_asked(change: Change) -> bool {
    asked_of(ROW, &Value::Null, &[change]) != json!([])
}

#[test]
fn only_the_listed_fields_change_without_a_question() {
    let fields = Field::ALL.iter().filter(|field| !field.spec().path.is_empty());
    let plain = fields.clone().filter(|field| !is_asked(change(field.spec().path, 1, 2)));
    assert_eq!(
        plain.map(|field| field.name()).collect::<Vec<_>>().join(" "),
        "title quantity ends_at per_pin per_order per_ip original_price promotion_price \
         payment_timeout unpaid_per_pin ipv6_prefix rate_attempts rate_window waiting_list per_key \
         limit_period rate_per_pin rate_per_ip waiting_list_payment_timeout"
    );

    // A currency is removed only with its price.
    for field in fields.filter(|field| **field != Field::Currency) {
        for removed in [json!(null), json!(""), json!([])] {
            assert!(is_asked(change(field.spec().path, 1, &removed)), "{field:?} to {removed}");
        }
    }
}

#[test]
fn a_field_that_is_not_known_is_asked_about() {
    for path in ["", "colour", "limits", "quantity_max", "limits.per_pin.daily"] {
        assert!(is_asked(change(path, 1, 2)), "{path}");
    }
}

#[test]
fn a_new_limit_is_a_plain_correction_but_a_new_key_or_waiting_list_is_not() {
    let limit = [change("limits.ipv6_prefix", (), 64), change("limits.per_ip", (), 2)];
    assert_eq!(asked_of("id,qty,per_ip\na,5,2\n", &Value::Null, &limit), json!([]));

    assert!(!is_asked(change("limits.per_key.card", 1, 2)));
    assert!(is_asked(change("limits.per_key.card", (), 2)));
    assert!(is_asked(change("waiting_list.max", (), 2)));
}

#[test]
fn a_title_changes_without_a_question_only_if_its_sale_has_a_sku() {
    let retitled = [change("title", "Milk", "Bread")];
    let asked = |skus| asked_of("id,qty,title\na,5,Bread\n", &json!({"sku_ids": skus}), &retitled);
    assert_eq!(asked(json!(["M"])), json!([]));
    assert_eq!(asked(json!([])), json!(["changes_terms"]));
}

#[test]
fn a_removed_price_has_one_question() {
    let removed = [
        change("price.currency", "CNY", ()),
        change("price.original_cents", 900, ()),
        change("price.promotion_cents", 500, ()),
    ];
    for (cell, code) in [("", "no_price"), ("none", "changes_terms")] {
        let file = format!("id,qty,price\na,5,{cell}\n");
        assert_eq!(asked_of(&file, &Value::Null, &removed), json!([code]));
    }
}

#[test]
fn the_pool_of_slots_follows_them_without_a_question() {
    let mut options = SheetOptions { update: true, ..options(&[]) };
    options.mapping.slots = Some(SlotQuantity::Shared);
    let file = "SKU,qty,Start date,End date,Time\nM,5,2127/5/1,2127/6/5,20:00-22:00\n";
    let moved = vec![change("starts_at", EIGHT, TEN), change("title", "Milk", "Tea")];

    for (outcome, changes) in [(Outcome::Valid, Vec::new()), (Outcome::Changed, moved)] {
        let mut sheet = sheet_with(file, &options).unwrap();
        sheet.rows[0].record(outcome, changes, options.now);
        sheet.find_questions(&options, &HashMap::new(), false);
        assert!(sheet.rows[0].is_pool && sheet.questions.is_empty(), "{:?}", sheet.questions);
    }
}
