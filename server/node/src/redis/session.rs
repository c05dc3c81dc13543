//! Per-connection state, and the commands that clients send during connection setup.

use std::cell::RefCell;

use super::reply::{Protocol, Replies};
use super::subscriptions::Subscriptions;
use super::topology::replication_info;
use super::transaction::Transaction;
use crate::auth::{ClientIdentity, TokenCache};
use crate::service::RedisNode;
use crate::serving::ServerContext;

/// The Redis version reported to clients. It is the first version with `CLIENT SETINFO`, which
/// clients use to identify themselves.
const REDIS_VERSION: &str = "7.2.0";

/// The only user name, for clients that send one.
const USER: &[u8] = b"default";

/// The state of one client connection.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// The connection's number within this process.
    pub(super) id: i64,
    /// The protocol version chosen with `HELLO`.
    pub(crate) protocol: Protocol,
    name: Vec<u8>,
    token: RefCell<TokenCache>,
    /// Present between `MULTI` and `EXEC` or `DISCARD`.
    pub(super) transaction: Option<Transaction>,
    pub(super) subscriptions: Subscriptions,
    /// Whether `INFO` reports this node as a replica when it is not the leader.
    reports_replica_role: bool,
}

impl Session {
    pub(super) fn new(id: i64, reports_replica_role: bool) -> Self {
        Session { id, reports_replica_role, ..Session::default() }
    }

    /// Calls `with` with the client's current identity. It changes when the tokens are reloaded.
    pub(super) fn with_identity<T>(
        &self,
        context: &ServerContext,
        with: impl FnOnce(&ClientIdentity) -> T,
    ) -> T {
        with(context.auth.identify_again(&mut self.token.borrow_mut()))
    }

    /// Whether the client has authenticated with a token that is no longer valid.
    pub(crate) fn is_revoked(&self, context: &ServerContext) -> bool {
        self.with_identity(context, |identity| matches!(identity, ClientIdentity::UnknownToken))
    }

    /// Whether the client still has to authenticate.
    pub(crate) fn needs_auth(&self, context: &ServerContext) -> bool {
        self.with_identity(context, |identity| {
            matches!(identity, ClientIdentity::NoToken | ClientIdentity::UnknownToken)
        })
    }

    /// Whether the client may only manage its subscriptions. This applies to a subscribed RESP2
    /// client, because it could not distinguish other replies from published messages.
    pub(super) fn only_listens(&self) -> bool {
        self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty()
    }

    /// Appends the messages that were published for this client since the last call.
    pub(crate) fn write_messages(&mut self, master: &RedisNode, out: &mut Vec<u8>) {
        if !self.subscriptions.is_empty() {
            Replies::append(out, |replies| {
                replies.protocol = self.protocol;
                self.subscriptions.publish(master, replies);
            });
        }
    }

    /// `AUTH [default] token`
    pub(super) fn auth(&mut self, args: &[&[u8]], context: &ServerContext, replies: &mut Replies) {
        let (user, token) = match args {
            [_, token] => (USER, *token),
            [_, user, token] => (*user, *token),
            _ => return replies.error("ERR", "AUTH takes an optional user and a token"),
        };

        if self.log_in(user, token, context, replies) {
            replies.ok();
        }
    }

    /// Stores a valid token, or writes an error. Returns whether the token was valid.
    fn log_in(
        &mut self,
        user: &[u8],
        token: &[u8],
        context: &ServerContext,
        replies: &mut Replies,
    ) -> bool {
        if !context.auth.needs_tokens() {
            replies.error(
                "ERR",
                "AUTH: this node has no tokens and needs none, so leave the password out",
            );
            return false;
        }

        // Use a separate cache, because a failed attempt must leave the current token in effect.
        let mut cache = TokenCache::default();
        let identity = context.auth.identify(Some(token), &mut cache);
        let is_known = user == USER && matches!(identity, ClientIdentity::Token(_));

        if is_known {
            self.token = RefCell::new(cache);
        } else {
            replies.error(
                "WRONGPASS",
                "the password must be a valid token, and the user, if given, must be `default`",
            );
        }
        is_known
    }

    /// `HELLO [version [AUTH user token] [SETNAME name]]`
    pub(super) fn hello(&mut self, args: &[&[u8]], context: &ServerContext, replies: &mut Replies) {
        let protocol = match args.get(1).copied() {
            None => self.protocol,
            Some(b"2") => Protocol::Resp2,
            Some(b"3") => Protocol::Resp3,
            Some(_) => {
                return replies.error("NOPROTO", "this node supports protocol versions 2 and 3");
            }
        };

        let mut rest = args.get(2..).unwrap_or_default();
        while !rest.is_empty() {
            rest = match rest {
                [option, user, token, rest @ ..] if option.eq_ignore_ascii_case(b"AUTH") => {
                    if !self.log_in(user, token, context, replies) {
                        return;
                    }
                    rest
                }
                [option, name, rest @ ..] if option.eq_ignore_ascii_case(b"SETNAME") => {
                    self.name = name.to_vec();
                    rest
                }
                _ => return replies.error("ERR", "HELLO takes AUTH user token, and SETNAME name"),
            };
        }

        self.protocol = protocol;
        replies.protocol = protocol;

        let texts = [
            ("server", "redis"),
            ("version", REDIS_VERSION),
            ("mode", "standalone"),
            ("role", "master"),
        ];
        replies.map(texts.len() + 3);
        for (name, value) in texts {
            replies.bulk(name.as_bytes());
            replies.bulk(value.as_bytes());
        }

        replies.bulk(b"proto");
        replies.number(match protocol {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        });
        replies.bulk(b"id");
        replies.number(self.id);
        replies.bulk(b"modules");
        replies.array(0);
    }

    /// `CLIENT SETINFO|SETNAME|GETNAME|ID`
    pub(super) fn client(&mut self, args: &[&[u8]], replies: &mut Replies) {
        let subcommand = args[1].to_ascii_uppercase();
        match (&*subcommand, &args[2..]) {
            (b"SETINFO", [_, _]) => replies.ok(),
            (b"SETNAME", [name]) => {
                self.name = name.to_vec();
                replies.ok();
            }
            (b"GETNAME", []) if self.name.is_empty() => replies.null(),
            (b"GETNAME", []) => replies.bulk(&self.name),
            (b"ID", []) => replies.number(self.id),
            _ => replies.error(
                "ERR",
                "CLIENT supports only SETINFO name value, SETNAME name, GETNAME and ID",
            ),
        }
    }
}

/// `PING [text]`
pub(super) fn ping(args: &[&[u8]], session: &Session, replies: &mut Replies) {
    match args.get(1) {
        text if session.only_listens() => {
            replies.array(2);
            replies.bulk(b"pong");
            replies.bulk(text.copied().unwrap_or_default());
        }
        None => replies.simple("PONG"),
        Some(text) => replies.bulk(text),
    }
}

/// `SELECT 0`
pub(super) fn select(args: &[&[u8]], replies: &mut Replies) {
    match args[1] {
        b"0" => replies.ok(),
        _ => replies.error("ERR", "DB index is out of range: there is only 0"),
    }
}

/// `CONFIG GET name`: always empty, because qiang has none of Redis's settings.
pub(super) fn config(args: &[&[u8]], replies: &mut Replies) {
    if args[1].eq_ignore_ascii_case(b"GET") {
        replies.map(0);
    } else {
        replies.error("ERR", "CONFIG supports only GET: use `qiang config` to change settings");
    }
}

/// `INFO [section …]`
pub(super) fn info(session: &Session, context: &ServerContext, replies: &mut Replies) {
    // The addresses of the nodes are not shown to unauthenticated clients.
    let shows_topology = session.reports_replica_role && !session.needs_auth(context);
    let topology = shows_topology.then(|| context.service.redis_topology());
    let replication = replication_info(topology.as_ref());

    let open = context.open_connections();
    let text = format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nqiang_version:{}\r\n\r\n\
         # Clients\r\nconnected_clients:{open}\r\n\r\n\
         # Persistence\r\nloading:0\r\n\r\n\
         # Replication\r\n{replication}",
        env!("CARGO_PKG_VERSION")
    );
    replies.bulk(text.as_bytes());
}
