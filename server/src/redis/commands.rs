//! Every command there is, and who answers it.
//!
//! Invariant: a command is either a grab, which the front asks for together with those around it,
//! or it is answered here.

use super::grabs::{self, Asked};
use super::reply::Replies;
use super::script::{self, Script};
use super::session::{self, Session};
use super::{counters, orders};
use crate::api::Http;

/// A command, by its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Name {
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

/// What `COMMAND` tells of one.
struct CommandInfo {
    name: Name,
    word: &'static str,
    /// Words with the name itself; negative where there may be more.
    arity: i8,
    flag: &'static str,
    /// Where its key stands, if it has one.
    key: i8,
}

const fn known(
    name: Name,
    word: &'static str,
    arity: i8,
    flag: &'static str,
    key: i8,
) -> CommandInfo {
    CommandInfo {
        name,
        word,
        arity,
        flag,
        key,
    }
}

/// All of them, the most frequent first.
static ALL: [CommandInfo; 20] = [
    known(Name::EvalSha, "evalsha", -3, "write", 0),
    known(Name::Grab, "grab", -7, "write", 0),
    known(Name::GrabOrder, "grab.order", -2, "readonly", 0),
    known(Name::GrabConfirm, "grab.confirm", -2, "write", 0),
    known(Name::GrabCancel, "grab.cancel", -3, "write", 0),
    known(Name::HGetAll, "hgetall", 2, "readonly", 1),
    known(Name::HGet, "hget", 3, "readonly", 1),
    known(Name::HMGet, "hmget", -3, "readonly", 1),
    known(Name::Eval, "eval", -3, "write", 0),
    known(Name::Script, "script", -2, "fast", 0),
    known(Name::Ping, "ping", -1, "fast", 0),
    known(Name::Echo, "echo", 2, "fast", 0),
    known(Name::Hello, "hello", -1, "fast", 0),
    known(Name::Auth, "auth", -2, "fast", 0),
    known(Name::Quit, "quit", -1, "fast", 0),
    known(Name::Select, "select", 2, "fast", 0),
    known(Name::Info, "info", -1, "fast", 0),
    known(Name::Command, "command", -1, "fast", 0),
    known(Name::Client, "client", -2, "fast", 0),
    known(Name::Config, "config", -2, "fast", 0),
];

/// Whether the connection goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum After {
    GoOn,
    Close,
}

/// The grab that a command is, if it is one.
pub(crate) fn grab_of(words: &[&[u8]], session: &Session, http: &Http) -> Option<Asked> {
    let known = find(words.first()?).filter(|known| known.takes(words.len()))?;
    if known.name == Name::Grab {
        return Some(grabs::grab(words, session, http));
    }
    let is_call = script_of(known.name, words) == Some(Script::Grab);
    is_call.then(|| grabs::call(words, session, http))
}

/// The published script that a command calls, if it does.
fn script_of(name: Name, words: &[&[u8]]) -> Option<Script> {
    match name {
        Name::EvalSha => Script::of_sha(words[1]),
        Name::Eval => Script::of_text(words[1]),
        _ => None,
    }
}

/// Answers a command that has words and is no [grab](grab_of).
pub(crate) async fn run(
    words: &[&[u8]],
    session: &mut Session,
    http: &Http,
    replies: &mut Replies,
) -> After {
    let found = find(words[0]).filter(|known| known.takes(words.len()));
    let Some(known) = found else {
        refuse(words[0], replies);
        return After::GoOn;
    };
    match known.name {
        Name::Grab => unreachable!("the front asks for grabs"),
        Name::EvalSha | Name::Eval if script_of(known.name, words) == Some(Script::Rollback) => {
            script::roll_back(words, session, http, replies).await;
        }
        Name::EvalSha => script::refuse_sha(replies),
        Name::Eval => script::refuse_text(replies),
        Name::Script => script::script(words, replies),
        Name::GrabOrder => orders::read(words, session, http, replies).await,
        Name::GrabConfirm => orders::confirm(words, session, http, replies).await,
        Name::GrabCancel => orders::cancel(words, session, http, replies).await,
        Name::HGetAll => counters::all(words, session, http, replies).await,
        Name::HGet => counters::one(words, session, http, replies).await,
        Name::HMGet => counters::some(words, session, http, replies).await,
        Name::Hello => session.hello(words, http, replies),
        Name::Auth => session.auth(words, http, replies),
        Name::Ping => session::ping(words, replies),
        Name::Echo => replies.bulk(words[1]),
        Name::Select => session::select(words, replies),
        Name::Info => session::info(http, replies),
        Name::Command => tell(words, replies),
        Name::Client => session.client(words, replies),
        Name::Config => session::config(words, replies),
        Name::Quit => {
            replies.ok();
            return After::Close;
        }
    }
    After::GoOn
}

impl CommandInfo {
    fn takes(&self, words: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        words == arity || self.arity < 0 && words > arity
    }

    fn write(&self, replies: &mut Replies) {
        replies.array(6);
        replies.bulk(self.word.as_bytes());
        replies.number(self.arity.into());
        replies.array(1);
        replies.simple(self.flag);
        for number in [self.key, self.key, self.key] {
            replies.number(number.into());
        }
    }
}

fn find(word: &[u8]) -> Option<&'static CommandInfo> {
    let is = |known: &&CommandInfo| known.word.as_bytes().eq_ignore_ascii_case(word);
    ALL.iter().find(is)
}

/// Says what is wrong with a command that is not carried out.
fn refuse(word: &[u8], replies: &mut Replies) {
    let detail = if let Some(known) = find(word) {
        format!("wrong number of arguments for '{}' command", known.word)
    } else {
        let word = String::from_utf8_lossy(&word[..word.len().min(SHOWN_BYTES_MAX)]);
        format!("unknown command '{word}': this is qiang, and COMMAND LIST tells what it takes")
    };
    replies.error("ERR", &detail);
}

/// Bytes of an unknown command that its client is told.
const SHOWN_BYTES_MAX: usize = 128;

/// `COMMAND [COUNT|LIST|INFO [name …]|DOCS [name …]]`
fn tell(words: &[&[u8]], replies: &mut Replies) {
    let asked = words.get(1).map(|word| word.to_ascii_uppercase());
    match asked.as_deref() {
        None => tell_of(ALL.iter().map(Some), replies),
        Some(b"INFO") if words.len() == 2 => tell_of(ALL.iter().map(Some), replies),
        Some(b"INFO") => tell_of(words[2..].iter().map(|word| find(word)), replies),
        Some(b"COUNT") => replies.number(i64::try_from(ALL.len()).unwrap_or(i64::MAX)),
        Some(b"LIST") => {
            replies.array(ALL.len());
            for known in &ALL {
                replies.bulk(known.word.as_bytes());
            }
        }
        Some(b"DOCS") => replies.map(0),
        Some(_) => replies.error("ERR", "COMMAND has COUNT, LIST, INFO and DOCS"),
    }
}

fn tell_of(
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
