//! The two feeds that the webhook and Kafka sinks can deliver, and the check of `--types`.
//!
//! Invariant: the sink rejects a type name that does not exist in its feed, so a typo cannot
//! silently filter out everything.

use clap::ValueEnum;
use qiang_api::request::change_types::change_types_named;
use serde::{Deserialize, Serialize};

use crate::program::Failure;

/// The types of `GET /v1/flows`.
const FLOW_TYPES: [&str; 20] = [
    "promotion_created",
    "promotion_changed",
    "promotion_closed",
    "granted",
    "sealed",
    "confirmed",
    "returned",
    "undone",
    "told",
    "forgotten",
    "checkpoint",
    "order_changed",
    "promotion_forgotten",
    "waiting",
    "order_exchanged",
    "orders_erased",
    "pin_erased",
    "promotion_called_off",
    "revenue_counted",
    "promotion_planned",
];

/// What a sink delivers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Feed {
    /// One event for each decision, as in GET /v1/changes
    Changes,
    /// The stored records of each shard, as in GET /v1/flows. They lack buyers and prices when
    /// units are released
    Flows,
}

impl Feed {
    pub(super) fn name(self) -> &'static str {
        match self {
            Feed::Changes => "changes",
            Feed::Flows => "flows",
        }
    }

    /// Checks the names of `--types`, and replaces each family such as `order.*` by its types.
    pub fn types_named(self, names: &[String]) -> Result<Vec<String>, Failure> {
        let mut types = Vec::new();
        for name in names {
            let matches = match self {
                Feed::Changes => change_types_named(name),
                Feed::Flows => flow_type_named(name).map(|name| vec![name]),
            };
            let matches = matches.map_err(|why| Failure::Usage(format!("--types: {why}")))?;
            types.extend(matches.into_iter().map(str::to_owned));
        }
        Ok(types)
    }
}

fn flow_type_named(name: &str) -> Result<&str, String> {
    // An empty name, as after a trailing comma, matches no flow.
    if name.is_empty() || FLOW_TYPES.contains(&name) {
        return Ok(name);
    }

    let advice = if change_types_named(name).is_ok() {
        "; a webhook or Kafka sink delivers it with --feed changes"
    } else {
        ""
    };
    let all = FLOW_TYPES.join(", ");
    Err(format!("{name:?} is not a type of flow: use {all}{advice}"))
}

#[cfg(test)]
mod tests {
    use qiang_engine::change::ChangeEvent;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_accepted_types_are_those_of_the_openapi_document() {
        let document: Value = serde_json::from_str(include_str!("../../../openapi.json")).unwrap();
        let types = |name: &str| &document["components"]["schemas"][name]["properties"]["type"];
        assert_eq!(types("Flow")["x-extensible-enum"], json!(FLOW_TYPES));
        assert_eq!(types("Change")["x-extensible-enum"], json!(ChangeEvent::TYPE_NAMES));
    }
}
