//! The JSON view of an audit record.
//!
//! The subject of an audit record is the object that changed, such as a promotion. Its JSON before
//! the change is compared with its JSON after the change. So each changed field has the same name
//! and format as elsewhere in the API.
//!
//! Invariant: no audit record shows a buyer's pin or IP address.

use std::collections::{BTreeMap, BTreeSet};

use qiang_api::cluster_config::ClusterConfig;
use qiang_api::reply::audit_view::{AuditEntryJson, FieldChange};
use qiang_api::reply::promotion_view::TermsJson;
use qiang_api::reply::time::Time;
use qiang_engine::audit::{
    AuditEntry, AuditedChange, AuditedItem, AuditedOrder, AuditedPromotion, AuditedWaitingOrder,
    CallOffProgress, PromotionValues,
};
use qiang_engine::command::OrderStage;
use qiang_engine::order::UnitPrice;
use qiang_raft::{Cluster, ClusterChange, Member, MetaChange};
use qiang_storage::node_number;
use serde_json::{Map, Value, json};

use crate::service::audit::{AuditCursor, TrailChange};

pub(crate) fn entry_json(cursor: AuditCursor, entry: &AuditEntry<TrailChange>) -> AuditEntryJson {
    let (subject, [old, new]) = match &entry.change {
        TrailChange::Sales(AuditedChange::Promotion(promotion)) => of_promotion(promotion),
        TrailChange::Sales(AuditedChange::Order(order) | AuditedChange::Exchange { order, .. }) => {
            of_order(order)
        }
        TrailChange::Sales(AuditedChange::Booking(order)) => of_booking(order),
        TrailChange::Sales(AuditedChange::Waiting(entry)) => of_entry(entry),
        TrailChange::Sales(AuditedChange::CallOff(progress)) => of_call_off(progress),
        TrailChange::Sales(AuditedChange::Erasure { order_ids, is_complete }) => {
            let subject = json!({"order_ids": order_ids, "done": is_complete});
            (subject, Default::default())
        }
        TrailChange::Sales(AuditedChange::Sites { dc, is_alone }) => of_sites(dc, *is_alone),
        TrailChange::Meta(MetaChange::Config { version, before, after }) => {
            of_config(*version, before, after)
        }
        TrailChange::Meta(MetaChange::Cluster { request, before, after }) => {
            of_cluster(request, before, after)
        }
        TrailChange::Meta(MetaChange::TakeOver { winner, losers }) => {
            let subject = json!({"generation": winner, "stopped_generations": losers});
            (subject, Default::default())
        }
        TrailChange::Meta(MetaChange::Upgrade { before, after }) => {
            let views = [before, after].map(|protocol| json!({"protocol": protocol}));
            (json!({}), views)
        }
    };

    let mut changes = Vec::new();
    diff(String::new(), &old, &new, &mut changes);
    AuditEntryJson {
        cursor: cursor.to_string(),
        at: Time(entry.at),
        by: entry.by.as_deref().map(str::to_owned),
        action: entry.change.action().to_owned(),
        subject,
        changes,
    }
}

/// A pair: the JSON that identifies the subject, and the subject's JSON views `[before, after]`.
type Described = (Value, [Value; 2]);

fn of_promotion(promotion: &AuditedPromotion) -> Described {
    let view = |values: &PromotionValues| {
        let terms = values.terms.as_deref().map(TermsJson::from);
        let mut view = json!(terms);
        view["stock"] = values.stock.into();
        // A new promotion is neither stopped nor closed, so omit these fields.
        if promotion.before.is_some() {
            view["stopped"] = values.stopped.into();
            view["closed"] = json!(values.closed);
        }
        view
    };

    let before = promotion.before.as_ref().map_or(Value::Null, view);
    let subject = json!({"promotion_id": promotion.promotion_id, "version": promotion.version});
    (subject, [before, view(&promotion.after)])
}

fn of_order(order: &AuditedOrder) -> Described {
    let item = |item: &AuditedItem| {
        let mut view = json!({
            "promotion_id": item.promotion_id,
            "quantity": item.after,
            "released": item.before.saturating_sub(item.after),
            "price_cents": item.price.map(|price| price.cents),
            "currency": item.price.as_ref().map(UnitPrice::currency),
        });
        if item.after > item.before {
            view["taken"] = (item.after - item.before).into();
        }
        view
    };

    let subject = json!({
        "order_id": order.order_id,
        "paid": order.stage == OrderStage::Confirmed,
        "handed_over": order.is_handed_over,
        "reason": order.returned,
        "restocked": order.has_released().then_some(order.restocked),
        "items": order.items.iter().map(item).collect::<Value>(),
    });

    let quantities = |quantity: fn(&AuditedItem) -> u32| {
        let item =
            |item: &AuditedItem| (item.promotion_id.to_string(), Value::from(quantity(item)));
        order.items.iter().map(item).collect::<Map<_, _>>()
    };

    let state = order.stage.as_str();
    let (pay_by_before, pay_by) = order.pay_by.unzip();
    let before = json!({
        "state": state,
        "items": quantities(|item| item.before),
        "pay_by": pay_by_before.map(Time),
    });
    let after = json!({
        "state": order.returned.map_or(state, |_| "returned"),
        "items": quantities(|item| item.after),
        "pay_by": pay_by.map(Time),
    });
    (subject, [before, after])
}

fn of_booking(order: &AuditedOrder) -> Described {
    let (mut subject, [before, mut after]) = of_order(order);
    subject["paid"] = true.into();
    after["state"] = "confirmed".into();
    (subject, [before, after])
}

fn of_entry(entry: &AuditedWaitingOrder) -> Described {
    let list = entry.promotion_ids[0].as_str();
    let (before, after) = entry.quantity;
    let item = json!({
        "promotion_id": list, "quantity": after, "released": 0, "price_cents": null, "currency": null,
    });
    let subject = json!({
        "order_id": entry.order_id, "paid": false, "handed_over": false, "reason": null,
        "restocked": null, "items": [item],
    });

    let after = json!({"items": {list: after}, "position": entry.is_moved.then_some(1)});
    (subject, [json!({"items": {list: before}}), after])
}

fn of_call_off(progress: &CallOffProgress) -> Described {
    let subject = json!({
        "promotion_id": progress.promotion_id,
        "released": {
            "held_orders": progress.held_orders,
            "paid_orders": progress.paid_orders,
            "units": progress.units,
        },
    });
    (subject, Default::default())
}

fn of_sites(dc: &str, is_alone: bool) -> Described {
    let states = [!is_alone, is_alone].map(|is_alone| if is_alone { "alone" } else { "both" });
    (json!({"dc": dc}), states.map(|state| json!({"primary": {"state": state}})))
}

fn of_config(version: u64, before: &str, after: &str) -> Described {
    // A stored document may lack fields, which then have their defaults.
    let view = |document: &str| {
        let mut view = json!(ClusterConfig::default());
        let stored: Map<String, Value> = serde_json::from_str(document).unwrap_or_default();
        for (field, value) in stored {
            view[field] = value;
        }
        view
    };
    (json!({"version": version}), [view(before), view(after)])
}

fn of_cluster(request: &ClusterChange, before: &Cluster, after: &Cluster) -> Described {
    let mut subject = json!({"revision": after.revision});
    match request {
        ClusterChange::Add { node_id, .. }
        | ClusterChange::Drain { node_id, .. }
        | ClusterChange::Remove { node_id, .. }
        | ClusterChange::Lead { node_id } => subject["node_id"] = node_number(*node_id).into(),
        ClusterChange::PreferDc { dc }
        | ClusterChange::Recovered { dc }
        | ClusterChange::SetPrimary { dc, .. } => {
            subject["dc"] = dc.as_str().into();
        }
        _ => {}
    }

    if let ClusterChange::Remove { force, .. } = request {
        subject["force"] = (*force).into();
    }
    (subject, [before, after].map(cluster_view))
}

fn cluster_view(cluster: &Cluster) -> Value {
    let node = |(id, member): (&u64, &Member)| {
        let view = json!({
            "address": member.info.peer_address,
            "dc": member.info.dc,
            "duty": member.duty.as_str(),
        });
        (node_number(*id).to_string(), view)
    };

    let voters = cluster.voters().iter().copied().map(node_number);
    json!({
        "nodes": cluster.nodes.iter().map(node).collect::<BTreeMap<_, _>>(),
        "voters": voters.collect::<BTreeSet<_>>(),
        "leader": cluster.placement.leader.map(node_number),
        "preferred_dc": cluster.preferred_dc,
        "primary": cluster.primary.0,
    })
}

/// Compares `old` and `new` recursively, and appends each differing field to `changes`, sorted by
/// name. `field` is their path. An absent field counts as null, and a list counts as one value.
pub(crate) fn diff(field: String, old: &Value, new: &Value, changes: &mut Vec<FieldChange>) {
    let is_nested = |value: &Value| value.is_object() || value.is_null();
    if old == new {
        return;
    }

    if !is_nested(old) || !is_nested(new) {
        return changes.push(FieldChange { field, old: old.clone(), new: new.clone() });
    }

    let objects = [old, new].into_iter().filter_map(Value::as_object);
    for name in objects.flat_map(Map::keys).collect::<BTreeSet<_>>() {
        let dot = if field.is_empty() { "" } else { "." };
        diff(format!("{field}{dot}{name}"), &old[name], &new[name], changes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_fields_are_compared_one_by_one() {
        let old = json!({"a": 1, "b": {"c": 1, "d": 2}, "e": null, "g": [1, 2], "h": {"i": 1}});
        let new = json!({"a": 1, "b": {"c": 1, "d": 3}, "e": {"f": 4}, "g": [1], "j": false});
        let mut changes = Vec::new();
        diff(String::new(), &old, &new, &mut changes);
        let expected = json!([
            {"field": "b.d", "old": 2, "new": 3},
            {"field": "e.f", "old": null, "new": 4},
            {"field": "g", "old": [1, 2], "new": [1]},
            {"field": "h.i", "old": 1, "new": null},
            {"field": "j", "old": null, "new": false},
        ]);
        assert_eq!(json!(changes), expected);
    }
}
