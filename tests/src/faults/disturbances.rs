//! Records what may interrupt a test's cluster: an injected fault, or an election.
//!
//! Invariant: a fault counts from its injection until the cluster has settled again. An election
//! explains temporary errors only until a request has succeeded after it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::Value;

/// The disturbances of one test. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Disturbances(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    has_fault: bool,
    /// By cluster id, the terms in which the cluster was last known to work.
    known_terms: BTreeMap<String, u64>,
}

impl Disturbances {
    /// The disturbances of the test that runs on this thread.
    pub(crate) fn of_this_test() -> Self {
        thread_local!(static CURRENT: Disturbances = Disturbances::default());
        CURRENT.with(Self::clone)
    }

    pub(crate) fn on_fault(&self) {
        self.state().has_fault = true;
    }

    pub(crate) fn has_fault(&self) -> bool {
        self.state().has_fault
    }

    /// Records the `status` of a cluster that works and has all its voters.
    pub(crate) fn on_settled(&self, status: &Value) {
        self.state().has_fault = false;
        self.on_working(status);
    }

    /// Records the `status` of a cluster that has just served a request.
    pub(crate) fn on_working(&self, status: &Value) {
        let known = &mut self.state().known_terms;
        known.insert(status["cluster_id"].to_string(), terms_in(status));
    }

    /// Whether `status` shows an election since the cluster was last known to work.
    pub(crate) fn has_new_term(&self, status: &Value) -> bool {
        let state = self.state();
        let known = state.known_terms.get(&status["cluster_id"].to_string());
        terms_in(status) > known.copied().unwrap_or(0)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

/// The sum of the terms of both Raft groups.
fn terms_in(status: &Value) -> u64 {
    let groups = [&status["shards"][0], &status["meta"]];
    groups.iter().filter_map(|it| it["term"].as_u64()).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status(term: u64) -> Value {
        json!({"cluster_id": "c", "shards": [{"term": term}], "meta": {"term": 1}})
    }

    #[test]
    fn a_fault_counts_until_the_cluster_has_settled() {
        let disturbances = Disturbances::default();
        disturbances.on_fault();
        disturbances.on_working(&status(1));
        assert!(disturbances.has_fault());
        disturbances.on_settled(&status(1));
        assert!(!disturbances.has_fault());
    }

    #[test]
    fn an_election_counts_until_a_request_has_succeeded() {
        let disturbances = Disturbances::default();
        disturbances.on_settled(&status(1));
        assert!(!disturbances.has_new_term(&status(1)));
        assert!(disturbances.has_new_term(&status(2)));
        disturbances.on_working(&status(2));
        assert!(!disturbances.has_new_term(&status(2)));
    }
}
