//! Formats changes and flows as table rows. Columns have fixed widths, because `--follow` prints
//! each row before the next is known.

use qiang_api::reply::change_json::FeedLineJson;
use qiang_consumers::client::Received;

use super::cells::{field_cell, local_time, shown};

const CHANGE_FIELDS: [&str; 9] = [
    "quantity",
    "add_quantity",
    "stopped",
    "pin",
    "previous_pin",
    "reason",
    "paid",
    "pay_by",
    "by",
];

const FLOW_FIELDS: [&str; 7] =
    ["quantity", "add_quantity", "pin", "ip", "channel", "reason", "stopped"];

/// The header row. Flows have a column for their shard.
pub(crate) fn head(with_shard: bool) -> String {
    let names = ["CURSOR", "AT", "TYPE", "ORDER", "WHAT"];
    columns(with_shard.then_some("SHARD"), names.map(str::to_owned))
}

/// The row of a change, or of a flow of `shard`.
pub(crate) fn row(line: &Received<FeedLineJson>, shard: Option<u16>) -> String {
    let view = &line.view;
    let cells = [
        view.cursor.to_string(),
        local_time(view.at),
        shown(&view.kind),
        shown(&view.order_id),
        summary(line, shard.is_some()),
    ];
    columns(shard.map(shown).as_deref(), cells)
}

fn columns(shard: Option<&str>, [cursor, at, kind, order, summary]: [String; 5]) -> String {
    let shard = shard.map_or_else(String::new, |shard| format!("{shard:>5}   "));
    format!("{cursor:<20}   {shard}{at:<29}   {kind:<17}   {order:<20}   {summary}")
}

/// The promotions and quantities, then the most important fields.
fn summary(Received { view, json }: &Received<FeedLineJson>, is_flow: bool) -> String {
    let mut parts: Vec<String> = view.promotion_id.iter().map(shown).collect();
    // A flow may list thousands of purged orders.
    if !is_flow {
        parts.extend(view.order_ids.iter().map(shown));
    }

    for item in &view.items {
        let units = format!("{}:{}", shown(&item.promotion_id), shown(item.quantity));
        parts.push(match (item.released, item.taken) {
            (Some(released @ 1..), _) if view.kind == "order.changed" => {
                format!("{units}(-{released})")
            }
            (_, Some(taken @ 1..)) => format!("{units}(+{taken})"),
            _ => units,
        });
    }

    let fields: &[&str] = if is_flow { &FLOW_FIELDS } else { &CHANGE_FIELDS };
    for field in fields {
        let value = &json[field];
        if !value.is_null() && value.as_i64() != Some(0) {
            parts.push(format!("{field}={}", field_cell(field, value)));
        }
    }

    shown(parts.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_grant_shows_buyer_and_items() {
        let flow = json!({
            "cursor": "00000000000000000012", "at": "2026-06-18T00:00:00.000Z", "type": "granted", "order_id": "o-1",
            "pin": "alice", "ip": "203.0.113.9", "channel": "app", "items": [{"promotion_id": "A", "quantity": 2}]
        });
        let flow: Received<FeedLineJson> = serde_json::from_value(flow).unwrap();
        let expected = format!(
            "00000000000000000012       3   {:<29}   granted             o-1                    \
             A:2 pin=alice ip=203.0.113.9 channel=app",
            local_time(flow.view.at)
        );
        assert_eq!(row(&flow, Some(3)), expected);
        assert!(head(true).starts_with("CURSOR                 SHARD   AT "));
    }
}
