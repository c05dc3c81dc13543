//! A client that runs the Lua scripts of the benchmarks, and follows
//! <https://valkey.io/topics/sentinel-clients>, including its optional subscription.
//!
//! Invariant: after any error, the client asks a Sentinel for the primary again.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use qiang_tests::Host;
use serde_json::Value;

use super::resp::Resp;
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

/// Waits for the disks of the primary and of one replica, which are a majority. The timeout, in
/// milliseconds, is just below [`RESPONSE_TIMEOUT`].
const WAIT_FOR_MAJORITY: &[&str] = &["WAITAOF", "1", "1", "900"];

pub fn describe_client(is_hardened: bool) -> String {
    let classic = "\
Clients run q3.lua, q3_confirm.lua and q3_cancel.lua from loadtest/peers/redis. They follow the
Sentinel client specification: ask a Sentinel for the primary, verify it with ROLE, and start again
after any error or a +switch-master event.";
    if !is_hardened {
        return classic.to_owned();
    }
    format!(
        "{classic}\nEach script is followed by `{}`, so that a replay writes too, and by `{}`.\n\
         Unless that confirms the primary and a replica, the outcome is unknown.",
        EXTRA_WRITE.join(" "),
        WAIT_FOR_MAJORITY.join(" ")
    )
}

pub fn ask_for_primary(sentinel: &mut Resp) -> io::Result<SocketAddr> {
    let reply = sentinel.call(&["SENTINEL", "get-master-addr-by-name", NAME])?;
    let (Some(ip), Some(port)) = (reply[0].as_str(), reply[1].as_str()) else {
        return Err(io::Error::other("the Sentinel knows no primary"));
    };
    format!("{ip}:{port}").parse().map_err(io::Error::other)
}

pub struct ValkeyClient {
    host: Host,
    /// The Sentinel that responded last comes first. At the start, that is the zone's own.
    sentinels: Vec<Ipv4Addr>,
    is_hardened: bool,
    session: Option<Session>,
}

struct Session {
    primary: Resp,
    /// A subscription to a Sentinel's announcements of a new primary.
    switches: Resp,
}

impl ValkeyClient {
    pub fn new(hosts: &[Host], own: usize, is_hardened: bool) -> Self {
        let mut sentinels: Vec<Ipv4Addr> = hosts.iter().map(Host::address).collect();
        sentinels.rotate_left(own);
        Self {
            host: hosts[own].clone(),
            sentinels,
            is_hardened,
            session: None,
        }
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
        Ok(Session { primary, switches })
    }

    /// Returns the primary's address and a subscription, which starts first so as to miss nothing.
    fn ask(&self, sentinel: Ipv4Addr) -> io::Result<(SocketAddr, Resp)> {
        let address = SocketAddr::from((sentinel, SENTINEL_PORT));
        let connect = || Resp::connect(&self.host, address, CONNECT_TIMEOUT);
        let mut switches = connect()?;
        switches.call(&["SUBSCRIBE", "+switch-master"])?;
        Ok((ask_for_primary(&mut connect()?)?, switches))
    }

    /// Runs `work` on the primary, and keeps the connection only if it succeeds.
    fn on_primary<T>(&mut self, work: impl FnOnce(&mut Resp) -> io::Result<T>) -> io::Result<T> {
        let mut current = self.session.take();
        current.take_if(|session| session.switches.has_message().unwrap_or(true));
        let mut session = match current {
            Some(session) => session,
            None => self.discover()?,
        };
        let result = work(&mut session.primary)?;
        self.session = Some(session);
        Ok(result)
    }

    /// Returns the script's result, once the set-up counts it as acknowledged.
    fn eval(&mut self, script: &str, keys: &[&str], arguments: &[&str]) -> io::Result<Value> {
        let key_count = keys.len().to_string();
        let eval = [&["EVAL", script, &key_count], keys, arguments].concat();
        if !self.is_hardened {
            return self.on_primary(|primary| primary.call(&eval));
        }
        self.on_primary(|primary| {
            let mut replies = primary.pipeline(&[&eval, EXTRA_WRITE, WAIT_FOR_MAJORITY])?;
            let (local, replicas) = (replies[2][0].as_u64(), replies[2][1].as_u64());
            require(local >= Some(1) && replicas >= Some(1), "no majority")?;
            Ok(replies.remove(0))
        })
    }
}

impl Client for ValkeyClient {
    fn create_promotion(&mut self, promotion: &str, stock: u64) -> io::Result<()> {
        let [counter, ..] = keys(promotion);
        let create = ["HSET", &counter, "b", &stock.to_string()];
        // A shop creates its promotions long before a sale, so both replicas have them.
        self.on_primary(|primary| {
            let replies = primary.pipeline(&[&create, &["WAIT", "2", "900"]])?;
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
            Action::Read => self.on_primary(|primary| primary.call(&["HGET", keys[2], id]))?,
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
        Ok(Response {
            outcome,
            remaining: None,
        })
    }

    fn remaining(&mut self, promotion: &str) -> io::Result<i64> {
        let [counter, ..] = keys(promotion);
        let reply = self.on_primary(|primary| primary.call(&["HGET", &counter, "b"]))?;
        let remaining = reply.as_str().and_then(|text| text.parse().ok());
        Ok(remaining.unwrap_or_else(|| panic!("promotion {promotion} has no counter: {reply}")))
    }
}

/// The keys of a promotion's counter, its buyers and its orders.
fn keys(promotion: &str) -> [String; 3] {
    ["S", "P", "R"].map(|part| format!("C_{{{promotion}}}_{part}"))
}
