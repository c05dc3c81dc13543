//! The command table and the dispatcher.
//!
//! Invariant: the fast path submits grabs in batches. Every other command is executed here.

use super::grabs::{self, ParsedGrab};
use super::reply::{Protocol, Replies};
use super::script::{self, Script};
use super::session::{self, Session};
use super::{counters, orders, rollback};
use crate::api::ServerContext;

/// The supported commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CommandName {
    Grab,
    EvalSha,
    Eval,
    Script,
    GrabOrder,
    GrabConfirm,
    GrabCancel,
    HGetAll,
    HGet,
    HMGet,
    Hello,
    Auth,
    Ping,
    Echo,
    Quit,
    Select,
    Info,
    Command,
    Client,
    Config,
}

/// A command's entry in the reply to `COMMAND`.
struct CommandInfo {
    name: CommandName,
    arg: &'static str,
    /// The number of arguments, including the name. A negative value is a minimum.
    arity: i8,
    flag: &'static str,
    /// The position of the key argument, or 0 if there is none.
    key: i8,
}

const fn known(
    name: CommandName,
    arg: &'static str,
    arity: i8,
    flag: &'static str,
    key: i8,
) -> CommandInfo {
    CommandInfo {
        name,
        arg,
        arity,
        flag,
        key,
    }
}

/// All commands, the most frequent first.
static ALL: [CommandInfo; 20] = [
    known(CommandName::EvalSha, "evalsha", -3, "write", 0),
    known(CommandName::Grab, "grab", -7, "write", 0),
    known(CommandName::GrabOrder, "grab.order", -2, "readonly", 0),
    known(CommandName::GrabConfirm, "grab.confirm", -2, "write", 0),
    known(CommandName::GrabCancel, "grab.cancel", -3, "write", 0),
    known(CommandName::HGetAll, "hgetall", 2, "readonly", 1),
    known(CommandName::HGet, "hget", 3, "readonly", 1),
    known(CommandName::HMGet, "hmget", -3, "readonly", 1),
    known(CommandName::Eval, "eval", -3, "write", 0),
    known(CommandName::Script, "script", -2, "fast", 0),
    known(CommandName::Ping, "ping", -1, "fast", 0),
    known(CommandName::Echo, "echo", 2, "fast", 0),
    known(CommandName::Hello, "hello", -1, "fast", 0),
    known(CommandName::Auth, "auth", -2, "fast", 0),
    known(CommandName::Quit, "quit", -1, "fast", 0),
    known(CommandName::Select, "select", 2, "fast", 0),
    known(CommandName::Info, "info", -1, "fast", 0),
    known(CommandName::Command, "command", -1, "fast", 0),
    known(CommandName::Client, "client", -2, "fast", 0),
    known(CommandName::Config, "config", -2, "fast", 0),
];

/// Whether the connection stays open after a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AfterCommand {
    Continue,
    Close,
}

/// Parses a command as a grab. Returns `None` for any other command.
pub(crate) fn parse_as_grab(
    args: &[&[u8]],
    session: &Session,
    context: &ServerContext,
) -> Option<ParsedGrab> {
    let known = find(args.first()?).filter(|known| known.takes(args.len()))?;
    if known.name == CommandName::Grab {
        return Some(grabs::grab(args, session, context));
    }
    let is_call = script_of(known.name, args) == Some(Script::Grab);
    is_call.then(|| grabs::call(args, session, context))
}

/// The published script that a command calls, if any.
fn script_of(name: CommandName, args: &[&[u8]]) -> Option<Script> {
    match name {
        CommandName::EvalSha => Script::of_sha(args[1]),
        CommandName::Eval => Script::of_text(args[1]),
        _ => None,
    }
}

/// Executes a non-empty command that is not a [grab](parse_as_grab).
pub(crate) async fn run(
    args: &[&[u8]],
    session: &mut Session,
    context: &ServerContext,
    replies: &mut Replies,
) -> AfterCommand {
    let found = find(args[0]).filter(|known| known.takes(args.len()));
    let Some(known) = found else {
        refuse(args[0], replies);
        return AfterCommand::Continue;
    };
    match known.name {
        CommandName::Grab => unreachable!("the fast path submits grabs"),
        CommandName::EvalSha | CommandName::Eval
            if script_of(known.name, args) == Some(Script::Rollback) =>
        {
            rollback::roll_back(args, session, context, replies).await;
        }
        CommandName::EvalSha => script::refuse_sha(replies),
        CommandName::Eval => script::refuse_text(replies),
        CommandName::Script => script::script(args, replies),
        CommandName::GrabOrder => orders::read(args, session, context, replies).await,
        CommandName::GrabConfirm => orders::confirm(args, session, context, replies).await,
        CommandName::GrabCancel => orders::cancel(args, session, context, replies).await,
        CommandName::HGetAll => counters::hgetall(args, session, context, replies).await,
        CommandName::HGet => counters::hget(args, session, context, replies).await,
        CommandName::HMGet => counters::hmget(args, session, context, replies).await,
        CommandName::Hello => session.hello(args, context, replies),
        CommandName::Auth => session.auth(args, context, replies),
        CommandName::Ping => session::ping(args, replies),
        CommandName::Echo => replies.bulk(args[1]),
        CommandName::Select => session::select(args, replies),
        CommandName::Info => session::info(context, replies),
        CommandName::Command => command_reply(args, replies),
        CommandName::Client => session.client(args, replies),
        CommandName::Config => session::config(args, replies),
        CommandName::Quit => {
            replies.ok();
            return AfterCommand::Close;
        }
    }
    AfterCommand::Continue
}

impl CommandInfo {
    fn takes(&self, args: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        args == arity || self.arity < 0 && args > arity
    }

    fn write(&self, replies: &mut Replies) {
        // RESP3 clients require four more fields after the first six: ACL categories, tips, key
        // specifications and subcommands. Some RESP2 clients accept only the first six.
        let empty_lists = match replies.protocol {
            Protocol::Resp2 => 0,
            Protocol::Resp3 => 4,
        };
        replies.array(6 + empty_lists);
        replies.bulk(self.arg.as_bytes());
        replies.number(self.arity.into());
        replies.array(1);
        replies.simple(self.flag);
        for number in [self.key, self.key, self.key] {
            replies.number(number.into());
        }
        for _ in 0..empty_lists {
            replies.array(0);
        }
    }
}

fn find(arg: &[u8]) -> Option<&'static CommandInfo> {
    let is = |known: &&CommandInfo| known.arg.as_bytes().eq_ignore_ascii_case(arg);
    ALL.iter().find(is)
}

/// Writes the error for an unknown command or a wrong number of arguments.
fn refuse(arg: &[u8], replies: &mut Replies) {
    let detail = if let Some(known) = find(arg) {
        format!("wrong number of arguments for '{}' command", known.arg)
    } else {
        let arg = String::from_utf8_lossy(&arg[..arg.len().min(SHOWN_BYTES_MAX)]);
        format!("unknown command '{arg}': this is qiang; COMMAND LIST shows the supported commands")
    };
    replies.error("ERR", &detail);
}

/// How many bytes of an unknown command's name are quoted in the error.
const SHOWN_BYTES_MAX: usize = 128;

/// `COMMAND [COUNT|LIST|INFO [name …]|DOCS [name …]]`
fn command_reply(args: &[&[u8]], replies: &mut Replies) {
    let subcommand = args.get(1).map(|arg| arg.to_ascii_uppercase());
    match subcommand.as_deref() {
        None => write_command_info(ALL.iter().map(Some), replies),
        Some(b"INFO") if args.len() == 2 => write_command_info(ALL.iter().map(Some), replies),
        Some(b"INFO") => write_command_info(args[2..].iter().map(|arg| find(arg)), replies),
        Some(b"COUNT") => replies.number(i64::try_from(ALL.len()).unwrap_or(i64::MAX)),
        Some(b"LIST") => {
            replies.array(ALL.len());
            for known in &ALL {
                replies.bulk(known.arg.as_bytes());
            }
        }
        Some(b"DOCS") => replies.map(0),
        Some(_) => replies.error("ERR", "COMMAND supports only COUNT, LIST, INFO and DOCS"),
    }
}

fn write_command_info(
    commands: impl ExactSizeIterator<Item = Option<&'static CommandInfo>>,
    replies: &mut Replies,
) {
    replies.array(commands.len());
    for known in commands {
        match known {
            Some(known) => known.write(replies),
            None => replies.null(),
        }
    }
}
