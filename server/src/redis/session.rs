//! What a connection remembers of its client, and what clients ask before they work.

use hyper::Method;

use super::reply::{Protocol, Replies};
use crate::api::{Problem, Route, ServerContext};

/// The version of Redis whose clients find here what they ask for: from it on they introduce
/// themselves with `CLIENT SETINFO`.
const REDIS_VERSION: &str = "7.2.0";

/// The one user there is, for clients that name one.
const USER: &[u8] = b"default";

/// A client, as far as it has told of itself.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// Counts the connections of this process.
    pub(super) id: i64,
    /// The version that it has asked for.
    pub(crate) protocol: Protocol,
    name: Vec<u8>,
    token: Option<Vec<u8>>,
}

impl Session {
    pub(super) fn new(id: i64) -> Self {
        Session {
            id,
            ..Session::default()
        }
    }

    /// Whether it may ask for what this route of HTTP does. The token is looked up each time: it
    /// may have been withdrawn.
    ///
    /// # Errors
    /// 401 or 403.
    pub(super) fn check(
        &self,
        context: &ServerContext,
        route: Route<'_>,
        method: &Method,
    ) -> Result<(), Problem> {
        context.authorize_token(route, method, self.token.as_deref())
    }

    /// Whether it is still to show a token.
    pub(crate) fn needs_auth(&self, context: &ServerContext) -> bool {
        context.auth.needs_tokens() && self.token.is_none()
    }

    /// `AUTH [default] token`
    pub(super) fn auth(&mut self, args: &[&[u8]], context: &ServerContext, replies: &mut Replies) {
        let (user, token) = match args {
            [_, token] => (USER, *token),
            [_, user, token] => (*user, *token),
            _ => return replies.error("ERR", "AUTH takes a token, and before it at most a user"),
        };
        if self.log_in(user, token, context, replies) {
            replies.ok();
        }
    }

    /// Takes a token that is known; another is answered with an error.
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
        let is_known = user == USER && context.auth.knows(token);
        if is_known {
            self.token = Some(token.to_vec());
        } else {
            replies.error(
                "WRONGPASS",
                "the password must be a token that this node knows, and the user, if one is named, `default`",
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
            Some(_) => return replies.error("NOPROTO", "this node speaks the versions 2 and 3"),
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
        (self.protocol, replies.protocol) = (protocol, protocol);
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
                "CLIENT has SETINFO name value, SETNAME name, GETNAME and ID",
            ),
        }
    }
}

/// `PING [text]`
pub(super) fn ping(args: &[&[u8]], replies: &mut Replies) {
    match args.get(1) {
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

/// `CONFIG GET name`: what a Redis has as settings there is none of here.
pub(super) fn config(args: &[&[u8]], replies: &mut Replies) {
    if args[1].eq_ignore_ascii_case(b"GET") {
        replies.map(0);
    } else {
        replies.error(
            "ERR",
            "CONFIG has GET alone: `qiang config` changes settings",
        );
    }
}

/// `INFO [section …]`
pub(super) fn info(context: &ServerContext, replies: &mut Replies) {
    let open = context.open_connections();
    let text = format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nqiang_version:{}\r\n\r\n\
         # Clients\r\nconnected_clients:{open}\r\n\r\n\
         # Persistence\r\nloading:0\r\n\r\n\
         # Replication\r\nrole:master\r\nconnected_slaves:0\r\n",
        env!("CARGO_PKG_VERSION")
    );
    replies.bulk(text.as_bytes());
}
