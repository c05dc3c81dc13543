//! Publish/subscribe, as far as Sentinel clients need it. A client may subscribe to any channel,
//! but qiang publishes only on `+switch-master` and `+slave`, when the leader changes.

use std::collections::BTreeSet;

use super::reply::Replies;
use super::topology::MASTER_NAME;
use crate::service::RedisNode;

/// Maximum number of subscriptions per connection. Sentinel has about thirty channels.
const SUBSCRIPTIONS_MAX: usize = 64;

/// Maximum length of a channel name or a pattern.
const NAME_BYTES_MAX: usize = 256;

/// Whether a subscription names a channel or a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SubscriptionKind {
    Channel,
    Pattern,
}

/// The subscriptions of one connection.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    names: BTreeSet<(SubscriptionKind, Vec<u8>)>,
    /// The master at the last check.
    master: Option<RedisNode>,
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// `SUBSCRIBE channel [channel …]`, `PSUBSCRIBE pattern [pattern …]`
    pub(super) fn subscribe(
        &mut self,
        kind: SubscriptionKind,
        names: &[&[u8]],
        master: RedisNode,
        replies: &mut Replies,
    ) {
        let is_too_long = names.iter().any(|name| name.len() > NAME_BYTES_MAX);
        if is_too_long || self.names.len() + names.len() > SUBSCRIPTIONS_MAX {
            let detail = format!(
                "a connection may have {SUBSCRIPTIONS_MAX} subscriptions of up to {NAME_BYTES_MAX} bytes each"
            );
            return replies.error("ERR", &detail);
        }

        if self.is_empty() {
            self.master = Some(master);
        }
        for name in names {
            self.names.insert((kind, name.to_vec()));
            self.acknowledge(kind, "subscribe", Some(name), replies);
        }
    }

    /// `UNSUBSCRIBE [channel …]`, `PUNSUBSCRIBE [pattern …]`. Without names, it removes all
    /// subscriptions of this kind.
    pub(super) fn unsubscribe(
        &mut self,
        kind: SubscriptionKind,
        names: &[&[u8]],
        replies: &mut Replies,
    ) {
        let mut names: Vec<Vec<u8>> = names.iter().map(|name| name.to_vec()).collect();
        if names.is_empty() {
            let of_kind = self.names.iter().filter(|(known, _)| *known == kind);
            names.extend(of_kind.map(|(_, name)| name.clone()));
        }

        if names.is_empty() {
            self.acknowledge(kind, "unsubscribe", None, replies);
        }
        for name in names {
            self.names.remove(&(kind, name.clone()));
            self.acknowledge(kind, "unsubscribe", Some(&name), replies);
        }
    }

    fn acknowledge(
        &self,
        kind: SubscriptionKind,
        action: &str,
        name: Option<&[u8]>,
        replies: &mut Replies,
    ) {
        let prefix = if kind == SubscriptionKind::Pattern { "p" } else { "" };
        replies.push(3);
        replies.bulk(format!("{prefix}{action}").as_bytes());
        match name {
            Some(name) => replies.bulk(name),
            None => replies.null(),
        }
        replies.number(i64::try_from(self.names.len()).expect("the number is limited"));
    }

    /// Announces the master if it has changed since the last call.
    pub(super) fn publish(&mut self, master: &RedisNode, replies: &mut Replies) {
        let Some(old) = self.master.replace(master.clone()) else {
            return;
        };
        if old.address() == master.address() {
            return;
        }

        let (old_host, old_port) = old.address();
        let (host, port) = master.address();
        let switch = format!("{MASTER_NAME} {old_host} {old_port} {host} {port}");
        self.deliver(b"+switch-master", &switch, replies);

        // Like Sentinel, announce the old master as a replica. node-redis listens only for that.
        let replica = format!("slave {old_host}:{old_port} {old_host} {old_port}");
        self.deliver(b"+slave", &format!("{replica} @ {MASTER_NAME} {host} {port}"), replies);
    }

    /// Writes a message once for each subscription that matches its channel.
    fn deliver(&self, channel: &[u8], message: &str, replies: &mut Replies) {
        for (kind, name) in &self.names {
            let parts: &[&[u8]] = match kind {
                SubscriptionKind::Channel if name == channel => &[b"message"],
                SubscriptionKind::Pattern if matches(name, channel) => &[b"pmessage", name],
                _ => continue,
            };

            replies.push(parts.len() + 2);
            for part in parts.iter().chain(&[channel, message.as_bytes()]) {
                replies.bulk(part);
            }
        }
    }
}

/// Whether a pattern matches a channel. Only a `*` at the end of a pattern is a wildcard.
fn matches(pattern: &[u8], channel: &[u8]) -> bool {
    pattern.strip_suffix(b"*").map_or(pattern == channel, |prefix| channel.starts_with(prefix))
}
