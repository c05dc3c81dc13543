//! A client that runs the Lua scripts of the benchmarks, and follows
//! <https://valkey.io/topics/sentinel-clients>, including its optional subscription.
//!
//! Invariant: after any error, the client asks a Sentinel for the primary again.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use qiang_tests::Host;
use serde_json::Value;

use super::resp::{Resp, field};
use super::{CONNECT_TIMEOUT, Client, RESPONSE_TIMEOUT, Response, require};
use crate::history::{Action, Order, Outcome};

/// The name under which the Sentinels know the primary.
pub const NAME: &str = "shop";
pub const SERVER_PORT: u16 = 6379;
pub const SENTINEL_PORT: u16 = 26379;

const RESERVE: &str = include_str!("../../../../loadtest/peers/redis/q3.lua");
const SETTLE: &str = include_str!("../../../../loadtest/peers/redis/q3_confirm.lua");
const CANCEL: &str = include_str!("../../../../loadtest/peers/redis/q3_cancel.lua");

/// A replay changes nothing, and `WAITAOF` covers only the writes of its own connection. After this
/// write, the wait covers everything that the script has seen.
const EXTRA_WRITE: &[&str] = &["INCR", "writes"];

const ASK_FOR_PRIMARY: &[&str] = &["SENTINEL", "get-master-addr-by-name", NAME];

/// When the client counts a script's result as acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledge {
    AtOnce,
    /// The primary and one replica have synced it. That replica may be the one that still follows
    /// an old primary, while Sentinel promotes the other.
    AfterMajority,
    /// Also, no Sentinel has begun to replace the primary. Valkey documents the commands, but not
    /// this rule.
    AfterMajorityAndSentinels,
    AfterAllReplicas,
}

impl Acknowledge {
    /// The number of replicas that must have synced the write.
    fn replicas(self) -> u64 {
        match self {
            Self::AtOnce => 0,
            Self::AfterMajority | Self::AfterMajorityAndSentinels => 1,
            Self::AfterAllReplicas => 2,
        }
    }
}

/// The timeout of `WAITAOF`, which is just below [`RESPONSE_TIMEOUT`]. It exceeds a second, because
/// an idle replica reports its sync only that often.
const WAIT_MS: &str = "1200";

pub fn describe_client(acknowledge: Acknowledge) -> String {
    let classic = "\
Clients run q3.lua, q3_confirm.lua and q3_cancel.lua from loadtest/peers/redis. They follow the
Sentinel client specification: ask a Sentinel for the primary, verify it with ROLE, and start again
after any error or a +switch-master event.";
    if acknowledge == Acknowledge::AtOnce {
        return classic.to_owned();
    }
    let waiting = format!(
        "{classic}\nEach script is followed by `{}`, so that a replay writes too, and by \
         `WAITAOF 1 {} {WAIT_MS}`.\nUnless that confirms as many disks, the outcome is unknown.",
        EXTRA_WRITE.join(" "),
        acknowledge.replicas()
    );
    if acknowledge != Acknowledge::AfterMajorityAndSentinels {
        return waiting;
    }
    format!(
        "{waiting}\nThe client then asks every Sentinel that it can reach. The outcome is also \
         unknown if one names\nanother primary or is replacing this one, or if fewer than two \
         respond."
    )
}

pub fn ask_for_primary(sentinel: &mut Resp) -> io::Result<SocketAddr> {
    let reply = sentinel.call(ASK_FOR_PRIMARY)?;
    let (Some(ip), Some(port)) = (reply[0].as_str(), reply[1].as_str()) else {
        return Err(io::Error::other("the Sentinel knows no primary"));
    };
    format!("{ip}:{port}").parse().map_err(io::Error::other)
}

/// Whether a Sentinel names `primary`, and has not begun to replace it. `state` is its reply to
/// `SENTINEL master`, which describes the old primary until the failover has ended.
fn vouches_for(primary: &str, named: &Value, state: &Value) -> bool {
    let flags = field(state, "flags").as_str().unwrap_or_default();
    let is_replacing_it = field(state, "ip") == primary && flags.contains("failover_in_progress");
    named[0] == primary && !is_replacing_it
}

pub struct ValkeyClient {
    host: Host,
    /// The Sentinel that responded last comes first. At the start, that is the zone's own.
    sentinels: Vec<Ipv4Addr>,
    acknowledge: Acknowledge,
    session: Option<Session>,
}

struct Session {
    address: SocketAddr,
    primary: Resp,
    /// A subscription to a Sentinel's announcements of a new primary.
    switches: Resp,
    /// The Sentinels that confirm each write. One that fails is left out for the rest of the
    /// session, so that a lost zone delays only one write.
    witnesses: Vec<Resp>,
}

impl Session {
    /// Only the Sentinel that leads a failover knows of it before the promotion, so a majority's
    /// answers are not enough while the third one responds.
    fn confirm_primary(&mut self) -> io::Result<()> {
        let primary = self.address.ip().to_string();
        let mut is_confirmed = true;
        self.witnesses.retain_mut(|sentinel| {
            let replies = sentinel.pipeline(&[&["SENTINEL", "master", NAME], ASK_FOR_PRIMARY]);
            if let Ok(replies) = &replies {
                is_confirmed &= vouches_for(&primary, &replies[1], &replies[0]);
            }
            replies.is_ok()
        });
        require(is_confirmed, "a failover has begun")?;
        require(self.witnesses.len() >= 2, "no majority of the Sentinels responds")
    }
}

impl ValkeyClient {
    pub fn new(hosts: &[Host], own: usize, acknowledge: Acknowledge) -> Self {
        let mut sentinels: Vec<Ipv4Addr> = hosts.iter().map(Host::address).collect();
        sentinels.rotate_left(own);
        Self { host: hosts[own].clone(), sentinels, acknowledge, session: None }
    }

    /// The three steps of the specification.
    fn discover(&mut self) -> io::Result<Session> {
        let mut sentinels = self.sentinels.iter().enumerate();
        let (position, (address, switches)) = sentinels
            .find_map(|(position, sentinel)| Some((position, self.ask(*sentinel).ok()?)))
            .ok_or_else(|| io::Error::other("no Sentinel responds"))?;
        self.sentinels[..=position].rotate_right(1);
        // The short timeout keeps a frozen primary from delaying the next question to a Sentinel.
        let mut primary = Resp::connect(&self.host, address, CONNECT_TIMEOUT)?;
        let role = primary.call(&["ROLE"])?;
        require(role[0] == "master", role)?;
        primary.set_timeout(RESPONSE_TIMEOUT)?;
        let mut witnesses = Vec::new();
        if self.acknowledge == Acknowledge::AfterMajorityAndSentinels {
            let sentinels = self.sentinels.iter();
            witnesses.extend(sentinels.filter_map(|sentinel| self.connect_to(*sentinel).ok()));
        }
        Ok(Session { address, primary, switches, witnesses })
    }

    fn connect_to(&self, sentinel: Ipv4Addr) -> io::Result<Resp> {
        let address = SocketAddr::from((sentinel, SENTINEL_PORT));
        Resp::connect(&self.host, address, CONNECT_TIMEOUT)
    }

    /// Returns the primary's address and a subscription, which starts first so as to miss nothing.
    fn ask(&self, sentinel: Ipv4Addr) -> io::Result<(SocketAddr, Resp)> {
        let mut switches = self.connect_to(sentinel)?;
        switches.call(&["SUBSCRIBE", "+switch-master"])?;
        Ok((ask_for_primary(&mut self.connect_to(sentinel)?)?, switches))
    }

    /// Runs `work` on the primary, and keeps the connection only if it succeeds.
    fn on_primary<T>(&mut self, work: impl FnOnce(&mut Session) -> io::Result<T>) -> io::Result<T> {
        let mut current = self.session.take();
        current.take_if(|session| session.switches.has_message().unwrap_or(true));
        let mut session = match current {
            Some(session) => session,
            None => self.discover()?,
        };
        let result = work(&mut session)?;
        self.session = Some(session);
        Ok(result)
    }

    /// Returns the script's result, once the set-up counts it as acknowledged.
    fn eval(&mut self, script: &str, keys: &[&str], arguments: &[&str]) -> io::Result<Value> {
        let key_count = keys.len().to_string();
        let eval = [&["EVAL", script, &key_count], keys, arguments].concat();
        let acknowledge = self.acknowledge;
        if acknowledge == Acknowledge::AtOnce {
            return self.on_primary(|session| session.primary.call(&eval));
        }
        let needed = acknowledge.replicas();
        let wait = ["WAITAOF", "1", &needed.to_string(), WAIT_MS];
        self.on_primary(|session| {
            let mut replies = session.primary.pipeline(&[&eval, EXTRA_WRITE, &wait])?;
            let (local, replicas) = (replies[2][0].as_u64(), replies[2][1].as_u64());
            require(local >= Some(1) && replicas >= Some(needed), "too few disks")?;
            if acknowledge == Acknowledge::AfterMajorityAndSentinels {
                session.confirm_primary()?;
            }
            Ok(replies.remove(0))
        })
    }
}

impl Client for ValkeyClient {
    fn create_promotion(&mut self, promotion: &str, stock: u64) -> io::Result<()> {
        let [counter, ..] = keys(promotion);
        let create = ["HSET", &counter, "b", &stock.to_string()];
        // A shop creates its promotions long before a sale, so both replicas have them.
        self.on_primary(|session| {
            let replies = session.primary.pipeline(&[&create, &["WAIT", "2", WAIT_MS]])?;
            require(replies[1] == 2, "a replica lacks the promotion")
        })
    }

    fn send(&mut self, promotion: &str, order: &Order, action: Action) -> io::Result<Response> {
        let keys = keys(promotion);
        let keys = keys.each_ref().map(String::as_str);
        let (id, quantity) = (order.id.as_str(), &order.quantity.to_string());
        let reply = match action {
            // As on qiang, each order has its own account, so no purchase limit is reached.
            Action::Reserve => self.eval(RESERVE, &keys, &[id, id, quantity, quantity])?,
            Action::Settle => self.eval(SETTLE, &keys[2..], &[id])?,
            Action::Cancel => self.eval(CANCEL, &keys, &[id])?,
            Action::Read => {
                self.on_primary(|session| session.primary.call(&["HGET", keys[2], id]))?
            }
        };
        let state = reply.as_str().and_then(|record| record.chars().next());
        let outcome = match (action, reply.as_i64(), state) {
            (Action::Reserve, Some(1), _) | (Action::Read, _, Some('h')) => Outcome::Held,
            (Action::Settle, Some(1), _) | (Action::Read, _, Some('c')) => Outcome::Paid,
            (Action::Cancel, Some(1), _) | (Action::Read, _, Some('r')) => Outcome::Cancelled,
            (Action::Reserve, Some(-4), _) => Outcome::SoldOut,
            (_, Some(-9), _) | (Action::Read, None, None) => Outcome::Missing,
            _ => panic!("unexpected reply to {action:?} of {id}: {reply}"),
        };
        Ok(Response { outcome, remaining: None })
    }

    fn remaining(&mut self, promotion: &str) -> io::Result<i64> {
        let [counter, ..] = keys(promotion);
        let reply = self.on_primary(|session| session.primary.call(&["HGET", &counter, "b"]))?;
        let remaining = reply.as_str().and_then(|text| text.parse().ok());
        Ok(remaining.unwrap_or_else(|| panic!("promotion {promotion} has no counter: {reply}")))
    }
}

/// The keys of a promotion's counter, its buyers and its orders.
fn keys(promotion: &str) -> [String; 3] {
    ["S", "P", "R"].map(|part| format!("C_{{{promotion}}}_{part}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_sentinel_stops_vouching_for_a_primary_before_it_promotes_a_replica() {
        let (old, new) = (json!(["old", "6379"]), json!(["new", "6379"]));
        let calm = json!(["ip", "old", "flags", "master"]);
        let busy = json!(["ip", "old", "flags", "master,failover_in_progress"]);
        assert!(vouches_for("old", &old, &calm));
        assert!(!vouches_for("old", &old, &busy));
        assert!(!vouches_for("old", &new, &busy));
        // The new primary need not wait until the other replica follows it.
        assert!(vouches_for("new", &new, &busy));
        assert!(!vouches_for("new", &old, &calm));
    }
}
