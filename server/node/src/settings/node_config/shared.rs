//! The settings that the nodes of a cluster share. `qiang check` compares them.
//!
//! Invariant: none of them is a secret, because their values are sent to other nodes and printed.

use std::collections::BTreeMap;

use super::NodeConfig;

/// A client may reach any node, so with different values it gets different responses.
const MUST_BE_EQUAL: [&str; 7] = [
    "http.gateway_authenticates",
    "http.availability_public",
    "http.availability_preview_ms",
    "http.availability_count_max",
    "http.availability_hide_unrevealed",
    "http.availability_refuse_stale",
    "http.availability_origins",
];

/// Different values work, but are rarely intended.
pub(crate) const SHOULD_BE_EQUAL: [&str; 2] =
    ["http.request_timeout_ms", "peer.election_timeout_ms"];

impl NodeConfig {
    /// The values of the shared settings, by name. Values with the same meaning have the same text.
    pub(crate) fn shared_settings(&self) -> BTreeMap<String, String> {
        let table = self.to_table();
        let entry = |name: &str| {
            let (section, field) = name.split_once('.').expect("a key is a section and a field");
            let value = match &table[section][field] {
                toml::Value::String(list) => {
                    let mut entries: Vec<&str> = list.split(',').collect();
                    entries.sort_unstable();
                    entries.dedup();
                    format!("{:?}", entries.join(","))
                }
                other => other.to_string(),
            };
            (name.to_owned(), value)
        };

        MUST_BE_EQUAL.into_iter().chain(SHOULD_BE_EQUAL).map(entry).collect()
    }
}
