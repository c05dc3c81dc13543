//! A survey is one round of greetings. It contacts every address in the list of peers. It then
//! contacts the addresses that those peers know, and the nodes that recently greeted this node.
//!
//! Invariant: any two sets of nodes that [cover](Survey::covers_listed) the list of peers have a
//! node in common. This assumes that each entry of the list stands for one node.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;

use super::messages::{Greeting, NodeCandidate, Standing};
use super::transport::{CALL_TIMEOUT, DiscoveryTransport};
use crate::base::cluster::desired_state::NODES_MAX;
use crate::base::peer::{PeerIdentity, within};

/// Maximum addresses that are contacted in each of a survey's two steps. It allows four for each
/// node: a current and an outdated address, each in IPv4 and IPv6.
const ADDRESSES_MAX: usize = 4 * NODES_MAX;

/// What one address has revealed.
#[derive(Debug)]
pub struct Contact {
    /// The node's identity, if it completed a handshake. The shared secret does not cover it.
    pub identity: Option<PeerIdentity>,
    /// Its description, or why there is none.
    pub greeting: Result<Greeting, String>,
}

impl Contact {
    /// The cluster that the node belongs to, if it has data.
    pub fn cluster_id(&self) -> Option<&str> {
        let identity = self.identity.as_ref()?;
        Some(identity.cluster_id.as_str()).filter(|id| !id.is_empty())
    }

    /// The node's description, if it has no data.
    pub fn candidate(&self) -> Option<&NodeCandidate> {
        match &self.greeting.as_ref().ok()?.standing {
            Standing::Waiting { candidate, .. } => Some(candidate),
            Standing::Member { .. } => None,
        }
    }
}

/// The result of one round.
#[derive(Debug, Default)]
pub struct Survey {
    /// The addresses of each entry in the list of peers. If an entry does not resolve, the entry
    /// itself is used as the address.
    listed: Vec<Vec<String>>,
    /// The contacts by address.
    pub contacts: BTreeMap<String, Contact>,
}

impl Survey {
    /// Contacts `peers` and the nodes that they know.
    pub async fn take(transport: &DiscoveryTransport, peers: &[String]) -> Self {
        let mut survey = Survey::default();
        let resolve = |entry: &String| within(CALL_TIMEOUT, transport.dial.resolve(entry));
        for (entry, resolved) in peers.iter().zip(join_all(peers.iter().map(resolve)).await) {
            survey.listed.push(resolved.unwrap_or_else(|error| {
                survey.contacts.insert(entry.clone(), unreachable(&error));
                vec![entry.clone()]
            }));
        }

        survey.contact(transport, survey.listed.concat()).await;

        let further_addresses = survey
            .greetings()
            .flat_map(|greeting| greeting.addresses.clone())
            .chain(transport.callers())
            .collect();
        survey.contact(transport, further_addresses).await;
        survey
    }

    /// Contacts each of `addresses`, unless it belongs to a known contact.
    async fn contact(&mut self, transport: &DiscoveryTransport, addresses: Vec<String>) {
        let is_new = |address: &String| {
            let is_advertised = self.greetings().any(|greeting| greeting.address == *address);
            !is_advertised && !self.contacts.contains_key(address)
        };
        let new_addresses: BTreeSet<String> = addresses.into_iter().filter(is_new).collect();

        let contacts = new_addresses.into_iter().take(ADDRESSES_MAX).map(|address| async move {
            let contact = match transport.connect(&address).await {
                Ok(probe) => Contact {
                    identity: Some(probe.identity.clone()),
                    greeting: transport.greet(probe).await,
                },
                Err(error) => unreachable(&error),
            };
            (address, contact)
        });
        self.contacts.extend(join_all(contacts).await);
    }

    /// The descriptions of all nodes that responded. A node with several addresses appears several
    /// times.
    pub fn greetings(&self) -> impl Iterator<Item = &Greeting> {
        self.contacts.values().filter_map(|contact| contact.greeting.as_ref().ok())
    }

    /// The contacts at the addresses in the list of peers.
    pub fn listed_contacts(&self) -> impl Iterator<Item = (&String, &Contact)> {
        let is_listed =
            |address: &String| self.listed.iter().flatten().any(|listed| listed == address);
        self.contacts.iter().filter(move |(address, _)| is_listed(address))
    }

    /// Whether the empty nodes with these tokens have more than half of the listed addresses. If a
    /// name resolves to both IPv4 and IPv6 addresses, only those of one IP version count.
    pub fn covers_listed(&self, tokens: &BTreeSet<u64>) -> bool {
        let is_covered = |address: &&String| {
            let candidate = self.contacts.get(*address).and_then(Contact::candidate);
            candidate.is_some_and(|candidate| tokens.contains(&candidate.token))
        };
        let covered = |addresses: &[&String]| addresses.iter().copied().filter(is_covered).count();

        let mut counted = BTreeSet::new();
        for addresses in &self.listed {
            let (v6, v4): (Vec<_>, Vec<_>) =
                addresses.iter().partition(|address| address.starts_with('['));
            let uses_v6 = v4.is_empty() || covered(&v6) > covered(&v4);
            counted.extend(if uses_v6 { v6 } else { v4 });
        }

        2 * counted.iter().copied().filter(is_covered).count() > counted.len()
    }

    /// The listed addresses that did not respond, each with the reason, as a message suffix.
    pub fn describe_failures(&self) -> String {
        self.listed_contacts()
            .filter_map(|(address, contact)| {
                Some(format!("; {address}: {}", contact.greeting.as_ref().err()?))
            })
            .collect()
    }
}

fn unreachable(error: &std::io::Error) -> Contact {
    Contact { identity: None, greeting: Err(error.to_string()) }
}

#[cfg(test)]
mod tests {
    use super::super::acceptor::Ballot;
    use super::super::founding::tests::candidate;
    use super::*;

    /// Whether the nodes at `present` cover a list with these entries.
    fn covers(listed: &[&[&str]], present: &[&str]) -> bool {
        let owned = |entry: &&[&str]| entry.iter().map(|it| (*it).to_owned()).collect();
        let mut survey = Survey { listed: listed.iter().map(owned).collect(), ..Survey::default() };
        for (token, address) in (1..).zip(present) {
            let greeting = Ok(Greeting {
                address: (*address).to_owned(),
                standing: Standing::Waiting {
                    candidate: candidate(token, "a", None),
                    promised: Ballot::default(),
                },
                chosen: None,
                addresses: Vec::new(),
            });
            let identity = None;
            let contact = Contact { identity, greeting };
            survey.contacts.insert((*address).to_owned(), contact);
        }
        survey.covers_listed(&(1..=present.len() as u64).collect())
    }

    #[test]
    fn half_of_the_listed_addresses_are_not_enough() {
        let listed: &[&[&str]] = &[&["a:1", "b:1", "c:1"], &["unresolved:1"]];
        assert!(!covers(listed, &["a:1", "b:1", "unlisted:1"]));
        assert!(covers(listed, &["a:1", "b:1", "c:1"]));
    }

    #[test]
    fn an_address_counts_once_however_it_is_listed() {
        assert!(!covers(&[&["a:1"], &["a:1"], &["b:1"]], &["a:1"]));
        let both: &[&[&str]] = &[&["a:1", "b:1", "[a]:1", "[b]:1"]];
        assert!(covers(both, &["a:1", "b:1"]) && covers(both, &["[a]:1", "[b]:1"]));
        assert!(!covers(both, &["a:1", "[a]:1"]));
    }
}
