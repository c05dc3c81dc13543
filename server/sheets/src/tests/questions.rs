//! What a user must answer before an import, and what a mapping answers.

use super::*;

/// The questions of the last row, if it is new.
fn questions(file: &str, options: &SheetOptions) -> Value {
    let mut row = sheet_with(file, options).unwrap().rows.pop().unwrap();
    row.find_questions();
    json!(row.questions)
}

#[test]
fn only_costly_mistakes_are_asked_about() {
    for (file, expected) in [
        ("id,qty,price\na,5,9", json!([])),
        ("Week 46\nid,qty\na,5", json!([])),
        ("sep=|\nid|qty\na|5", json!([])),
        ("Week 46\nid,qty\na,5\nPhones\nb,5", json!(["unread_content"])),
        ("Week 46\nOnly 50 units each\nid,qty\na,5", json!(["unread_content"])),
        ("id,qty,Approved\na,5,no", json!(["unread_content"])),
        ("id,qty,Flash sale price\na,5,9", json!(["unread_term"])),
        ("id,qty,price\na,5,0", json!(["price_near_zero"])),
        ("id,qty,list price,price\na,5,399,499", json!(["price_above_original"])),
        ("id,qty,price,limit\na,5,39", json!(["short_last_line"])),
        ("id,qty,payment_timeout_ms\na,5,15", json!(["short_duration"])),
    ] {
        assert_eq!(questions(file, &options(&[])), expected, "{file}");
    }
}

#[test]
fn a_saved_mapping_ignores_a_likely_term_only_if_the_user_did() {
    let file = |price| format!("id,qty,Remark,Flash sale price\na,5,x,{price}");
    let after_saving = |price, flags| {
        let saved = sheet(file(price), flags).unwrap().mapping;
        questions(&file("9"), &SheetOptions { saved, ..options(&[]) })
    };

    assert_eq!(after_saving("9", &[]), json!(["unread_term"]));
    assert_eq!(after_saving("", &[]), json!(["unread_term"]));
    assert_eq!(after_saving("9", &["-D"]), json!([]));
}

#[test]
fn a_saved_mapping_does_not_ignore_a_column_that_has_said_nothing_yet() {
    for (heading, first_value, next_value, expected) in [
        ("Special price", "0", "99", json!(["unread_term"])),
        ("Blitzpreis", "", "99.00", json!(["unread_term"])),
        ("Go live", "-", "2127-11-11 20:00", json!(["unread_term"])),
        ("Market currency", "CNY", "USD", json!("stops")),
    ] {
        let file = |value| format!("id,qty,Price,{heading}\na,5,499,{value}\n");
        let saved = sheet(file(first_value), &[]).unwrap().mapping;
        let options = SheetOptions { saved, ..options(&[]) };
        assert_eq!(questions(&file(first_value), &options), json!([]), "{heading}");

        let next = file(next_value);
        let asked = sheet_with(&next, &options).map(|_| questions(&next, &options));
        assert_eq!(asked.unwrap_or(json!("stops")), expected, "{heading}");
    }
}

#[test]
fn a_cut_off_line_is_asked_about_even_if_it_is_no_row() {
    let asks = |last: &str, flags| {
        let mut row = sheet(format!("id,qty,OK\na,5,y\n{last}"), flags).unwrap().rows.remove(0);
        row.outcome = Outcome::Exists;
        row.find_questions();
        row.questions == [Question::ShortLastLine]
    };
    assert!(asks("TE", &[]) && asks("TEA,5", &["?OK=y"]));
    assert!(!asks("Signed", &["!Signed"]));

    let mut plan = options(&["?OK=y"]);
    plan.mapping.plan = Some("weekly".parse().unwrap());
    assert!(matches!(sheet_with("id,qty,OK\nTEA,5", &plan), Err(SheetError::Damaged(_))));
}
