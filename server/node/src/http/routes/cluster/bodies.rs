//! Request bodies of the cluster routes, and the validation that needs no cluster state.

use qiang_api::Problem;
use qiang_api::request::json::BoundedUint;
use serde::Deserialize;

use crate::settings::peer_list::is_peer_address;

/// A node's number.
pub(super) type NodeNumber = BoundedUint<1, { u64::MAX }>;

/// The node to add.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AddBody {
    pub(super) node_id: NodeNumber,
    pub(super) address: String,
    pub(super) dc: String,
    pub(super) learner: Option<bool>,
}

/// Whether to drain a node, so that it leads no groups.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DrainBody {
    pub(super) drain: bool,
}

/// A data centre.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DcBody {
    pub(super) dc: String,
}

/// A disaster recovery request. It names the surviving data centre and any lost nodes in it. It
/// also states whether to proceed if acknowledged changes may be lost.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RecoverBody {
    pub(super) dc: String,
    pub(super) lost_nodes: Option<Vec<NodeNumber>>,
    pub(super) force: Option<bool>,
}

/// The node that should lead.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LeaderBody {
    pub(super) node_id: NodeNumber,
}

/// A sink's or an archiver's report of its progress.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SinkBody {
    pub(super) name: String,
    pub(super) stalled_ms: Option<BoundedUint<0, { u64::MAX }>>,
    pub(super) lag_ms: Option<BoundedUint<0, { u64::MAX }>>,
    pub(super) base_missing: Option<bool>,
}

/// Checks that an address is `host:port`.
///
/// # Errors
/// 400, naming the field.
pub(super) fn check_address(address: &str) -> Result<(), Problem> {
    if is_peer_address(address) {
        return Ok(());
    }
    let detail = format!("{address:?} is not the host:port where the node listens for its peers");
    Err(Problem::invalid("address", &detail))
}

/// Validates the name of a data centre.
///
/// # Errors
/// 400, naming the field.
pub(super) fn check_dc(dc: &str) -> Result<(), Problem> {
    qiang_engine::ids::check_name(dc).map_err(|error| Problem::invalid("dc", &error.to_string()))
}

#[cfg(test)]
mod tests {
    use qiang_api::request::json::{Object, parse};
    use serde_json::{Value, json};

    use super::*;

    fn field(body: &Value) -> String {
        let wrong = parse::<Object<AddBody>>(body.to_string().as_bytes()).unwrap_err();
        wrong.field().to_owned()
    }

    #[test]
    fn each_invalid_field_of_a_new_node_is_named() {
        let whole = json!({"node_id": 5, "address": "10.0.0.5:7500", "dc": "a", "learner": true});
        assert!(parse::<Object<AddBody>>(whole.to_string().as_bytes()).is_ok());
        for (name, value) in [
            ("node_id", json!(0)),
            ("node_id", json!("5")),
            ("address", json!(7)),
            ("dc", json!(null)),
            ("learner", json!("yes")),
            ("colour", json!("red")),
        ] {
            let mut body = whole.clone();
            body[name] = value;
            assert_eq!(field(&body), name, "{body}");
        }
        for name in ["node_id", "address", "dc"] {
            let mut body = whole.clone();
            body.as_object_mut().unwrap().remove(name);
            assert_eq!(field(&body), name, "{body}");
        }
    }

    #[test]
    fn an_address_is_host_and_port() {
        for right in ["10.0.0.5:7500", "node-5.shop:7500", "[::1]:7500"] {
            assert!(check_address(right).is_ok(), "{right}");
        }
        let long = format!("{}:1", "x".repeat(300));
        for wrong in
            ["", "node", "node:", ":7500", "node:0", "node:70000", "::1:7500", "a b:1", &long]
        {
            assert_eq!(check_address(wrong).unwrap_err().field(), "address", "{wrong}");
        }
    }
}
