//! The command table and the dispatcher.
//!
//! Invariant: the fast path pipelines the commands that [`parse_pipelined`] accepts. Every other
//! command is executed here. It waits for the earlier commands, and holds up the later ones.

use std::time::Instant;

use qiang_api::Problem;
use qiang_engine::Command;

use self::CommandName::{Sale, Topology};
use self::TopologyName::{Subscribe, Unsubscribe};
use super::reply::{Protocol, Replies};
use super::sale::{self, RedisFormat, SaleCommand, SaleName};
use super::script::{self, Script};
use super::session::{self, Session};
use super::subscriptions::SubscriptionKind::{self, Channel, Pattern};
use super::topology;
use super::transaction::{self, Transaction};
use crate::serving::ServerContext;

/// The supported commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandName {
    Sale(SaleName),
    EvalSha,
    Eval,
    Script,
    Multi,
    Exec,
    Discard,
    Topology(TopologyName),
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

/// The commands with which cluster and Sentinel clients find the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TopologyName {
    Cluster,
    Sentinel,
    Role,
    /// `READONLY` and `READWRITE`, which change nothing, because every node serves every command.
    ReadMode,
    Subscribe(SubscriptionKind),
    Unsubscribe(SubscriptionKind),
}

/// A command's entry in the reply to `COMMAND`.
struct CommandInfo {
    name: CommandName,
    arg: &'static str,
    /// The number of arguments, including the name. A negative value is a minimum.
    arity: i8,
    flag: &'static str,
    /// The position of the key argument, or 0 if there is none. Cluster clients need a key to route
    /// a command, so an order id counts as one.
    key: i8,
}

const fn known(
    name: CommandName,
    arg: &'static str,
    arity: i8,
    flag: &'static str,
    key: i8,
) -> CommandInfo {
    CommandInfo { name, arg, arity, flag, key }
}

/// All commands, the most frequent first.
static ALL: [CommandInfo; 33] = [
    known(CommandName::EvalSha, "evalsha", -3, "write", 0),
    known(Sale(SaleName::Grab), "grab", -7, "write", 1),
    known(Sale(SaleName::Order), "grab.order", -2, "readonly", 1),
    known(Sale(SaleName::Confirm), "grab.confirm", -2, "write", 1),
    known(Sale(SaleName::Cancel), "grab.cancel", -3, "write", 1),
    known(Sale(SaleName::Take), "grab.take", -4, "write", 1),
    known(Sale(SaleName::HGetAll), "hgetall", 2, "readonly", 1),
    known(Sale(SaleName::HGet), "hget", 3, "readonly", 1),
    known(Sale(SaleName::HMGet), "hmget", -3, "readonly", 1),
    known(CommandName::Multi, "multi", 1, "fast", 0),
    known(CommandName::Exec, "exec", 1, "write", 0),
    known(CommandName::Discard, "discard", 1, "fast", 0),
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
    known(Topology(TopologyName::Cluster), "cluster", -2, "fast", 0),
    known(Topology(TopologyName::Sentinel), "sentinel", -2, "fast", 0),
    known(Topology(TopologyName::Role), "role", 1, "fast", 0),
    known(Topology(TopologyName::ReadMode), "readonly", 1, "fast", 0),
    known(Topology(TopologyName::ReadMode), "readwrite", 1, "fast", 0),
    known(Topology(Subscribe(Channel)), "subscribe", -2, "pubsub", 0),
    known(Topology(Subscribe(Pattern)), "psubscribe", -2, "pubsub", 0),
    known(Topology(Unsubscribe(Channel)), "unsubscribe", -1, "pubsub", 0),
    known(Topology(Unsubscribe(Pattern)), "punsubscribe", -1, "pubsub", 0),
];

/// Whether the connection stays open after a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AfterCommand {
    Continue,
    Close,
}

/// Parses a sale command that the fast path can pipeline. Returns `None` for any other command.
pub(crate) fn parse_pipelined(
    args: &[&[u8]],
    session: &Session,
    context: &ServerContext,
) -> Option<(Result<Command, Problem>, RedisFormat)> {
    if session.transaction.is_some() || session.only_listens() {
        return None;
    }

    match parse_sale(name_of(args)?, args, session, context)? {
        SaleCommand::Single(command, format) => Some((command, format)),
        SaleCommand::Counters(..) | SaleCommand::Rollback(..) => None,
    }
}

/// Identifies a command. Returns `None` if it is unknown or has a wrong number of arguments. A call
/// of a published script counts as a sale command.
pub(super) fn name_of(args: &[&[u8]]) -> Option<CommandName> {
    let known = find(args.first()?).filter(|known| known.takes(args.len()))?;
    let script = match known.name {
        CommandName::EvalSha => Script::of_sha(args[1]),
        CommandName::Eval => Script::of_text(args[1]),
        _ => None,
    };

    Some(match script {
        Some(Script::Grab) => Sale(SaleName::GrabScript),
        Some(Script::Rollback) => Sale(SaleName::RollbackScript),
        None => known.name,
    })
}

fn parse_sale(
    name: CommandName,
    args: &[&[u8]],
    session: &Session,
    context: &ServerContext,
) -> Option<SaleCommand> {
    match name {
        Sale(name) => Some(sale::parse(name, args, session, context)),
        _ => None,
    }
}

/// Executes or queues a non-empty command that the fast path does not [pipeline](parse_pipelined).
pub(crate) async fn run(
    args: &[&[u8]],
    session: &mut Session,
    context: &ServerContext,
    replies: &mut Replies,
) -> AfterCommand {
    let Some(name) = name_of(args) else {
        if let Some(transaction) = &mut session.transaction {
            transaction.abort();
        }
        refuse(args[0], replies);
        return AfterCommand::Continue;
    };

    let sale = parse_sale(name, args, session, context);
    let needs_auth = session.needs_auth(context);
    let only_listens = session.only_listens();
    let subscribes = matches!(name, Topology(Subscribe(_) | Unsubscribe(_)));

    match (name, &mut session.transaction, sale) {
        (CommandName::Quit, ..) => {
            replies.ok();
            return AfterCommand::Close;
        }

        _ if only_listens && !subscribes && name != CommandName::Ping => {
            let detail =
                "only (P)SUBSCRIBE, (P)UNSUBSCRIBE, PING and QUIT are allowed while subscribed";
            replies.error("ERR", detail);
        }

        (CommandName::Multi | Topology(_), None, _) if needs_auth => {
            replies.problem(&Problem::no_token());
        }

        (CommandName::Multi, transaction @ None, _) => {
            *transaction = Some(Transaction::default());
            replies.ok();
        }
        (CommandName::Multi, Some(_), _) => replies.error("ERR", "MULTI calls can not be nested"),
        (CommandName::Exec, transaction, _) => match transaction.take() {
            Some(transaction) => exec(transaction, session, context, replies).await,
            None => replies.error("ERR", "EXEC without MULTI"),
        },
        (CommandName::Discard, transaction, _) => match transaction.take() {
            Some(_) => replies.ok(),
            None => replies.error("ERR", "DISCARD without MULTI"),
        },

        // Reject these inside a transaction, because they would change the permissions or the reply
        // format of the commands after them.
        (
            CommandName::Auth | CommandName::Hello | Topology(Subscribe(_) | Unsubscribe(_)),
            Some(transaction),
            _,
        ) => {
            transaction.abort();
            replies.error("ERR", "Command not allowed inside a transaction");
        }

        (_, Some(transaction), sale) => transaction.queue(args, sale.as_ref(), replies),
        (_, None, Some(sale)) => run_sale(sale, context, replies).await,
        (_, None, None) => run_local(name, args, session, context, replies),
    }

    AfterCommand::Continue
}

/// Executes a sale command that needs several engine commands.
async fn run_sale(sale: SaleCommand, context: &ServerContext, replies: &mut Replies) {
    let started = Instant::now();
    if let SaleCommand::Rollback(rollback, format) = sale {
        let released = rollback.execute(&context.service).await;
        let completion = context.sale.completion(started, false);
        return format.write_rollback(context, released, &completion, replies);
    }

    match transaction::execute(vec![sale], context).await {
        Ok(written) => replies.bytes.extend(written.concat()),
        Err(problem) => replies.problem(&problem),
    }
}

/// `EXEC`. Runs all sale commands first, and then the other commands. This reordering is safe,
/// because the other commands do not depend on the sale commands.
async fn exec(
    transaction: Transaction,
    session: &mut Session,
    context: &ServerContext,
    replies: &mut Replies,
) {
    let Some(queued) = transaction.into_queued() else {
        let detail = "Transaction discarded because of previous errors.";
        return replies.error("EXECABORT", detail);
    };

    let commands: Vec<_> = queued
        .iter()
        .map(|args| {
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            (name_of(&args).expect("it was queued"), args)
        })
        .collect();

    let sales =
        commands.iter().filter_map(|(name, args)| parse_sale(*name, args, session, context));
    let mut sale_replies = match transaction::execute(sales.collect(), context).await {
        Ok(written) => written.into_iter(),
        Err(problem) => {
            let code = problem.code().to_ascii_uppercase();
            let detail = problem.detail();
            let detail = format!("Transaction discarded because of: {code} {detail}");
            return replies.error("EXECABORT", &detail);
        }
    };

    replies.array(commands.len());
    for (name, args) in &commands {
        if let Sale(_) = name {
            let written = sale_replies.next().expect("each sale command has a reply");
            replies.bytes.extend(written);
        } else if replies.bytes.len() > transaction::REPLY_BYTES_MAX {
            replies.error("ERR", "not executed: the reply to EXEC is too large");
        } else {
            run_local(*name, args, session, context, replies);
        }
    }
}

/// Whether a client chooses its node by the reply to this command.
///
/// `HELLO` counts, because a cluster client whose connection has closed first reconnects to the
/// same node. It asks for the topology again only if that fails. `PING` is the health check of load
/// balancers. `INFO` does not count, so that monitoring can still read it.
fn selects_node(name: CommandName) -> bool {
    use TopologyName::{Cluster, Role, Sentinel};
    matches!(
        name,
        CommandName::Hello | CommandName::Ping | Topology(Cluster | Sentinel | Role | Subscribe(_))
    )
}

/// Executes a command that needs only the session and this node's own state.
fn run_local(
    name: CommandName,
    args: &[&[u8]],
    session: &mut Session,
    context: &ServerContext,
    replies: &mut Replies,
) {
    if selects_node(name) && context.service.redis_cut_off_at().is_some() {
        let detail = "this node reaches no leader that accepts writes: use another node";
        return replies.error("CLUSTERDOWN", detail);
    }

    match name {
        CommandName::EvalSha => script::refuse_sha(replies),
        CommandName::Eval => script::refuse_text(replies),
        CommandName::Script => script::script(args, replies),
        CommandName::Hello => session.hello(args, context, replies),
        CommandName::Auth => session.auth(args, context, replies),
        CommandName::Ping => session::ping(args, session, replies),
        CommandName::Echo => replies.bulk(args[1]),
        CommandName::Select => session::select(args, replies),
        CommandName::Info => session::info(session, context, replies),
        Topology(name) => run_topology(name, args, session, context, replies),
        CommandName::Command => command_reply(args, replies),
        CommandName::Client => session.client(args, replies),
        CommandName::Config => session::config(args, replies),
        Sale(_)
        | CommandName::Multi
        | CommandName::Exec
        | CommandName::Discard
        | CommandName::Quit => unreachable!("`run` handles {name:?} itself"),
    }
}

fn run_topology(
    name: TopologyName,
    args: &[&[u8]],
    session: &mut Session,
    context: &ServerContext,
    replies: &mut Replies,
) {
    let nodes = context.service.redis_topology();
    let subscriptions = &mut session.subscriptions;
    match name {
        TopologyName::Cluster => topology::cluster(args, &nodes, replies),
        TopologyName::Sentinel => topology::sentinel(args, &nodes, replies),
        TopologyName::Role => topology::role(&nodes, replies),
        TopologyName::ReadMode => replies.ok(),
        Subscribe(kind) => subscriptions.subscribe(kind, &args[1..], nodes.master, replies),
        Unsubscribe(kind) => subscriptions.unsubscribe(kind, &args[1..], replies),
    }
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
    let has_name = |known: &&CommandInfo| known.arg.as_bytes().eq_ignore_ascii_case(arg);
    ALL.iter().find(has_name)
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
