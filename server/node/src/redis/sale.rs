//! Sale commands: grab, confirm, cancel, exchange, order lookup and promotion read.
//!
//! Invariant: a command has the same meaning as its HTTP request, and is counted once in the
//! metrics, under that request's route.

use hyper::Method;
use qiang_api::request::channels::DeclaredChannels;
use qiang_api::request::grab_body::{GrabFields, parse_grab_fields};
use qiang_api::request::sale_request::{CancelOrder, Operation};
use qiang_api::{Problem, Route};
use qiang_engine::{Answer, Command, Refusal};

use super::counters::{self, CounterRead, Fields};
use super::reply::{Protocol, Replies};
use super::rollback::Rollback;
use super::session::Session;
use super::{options, orders, script};
use crate::access_log::LoggedOrders;
use crate::access_log::request_ids::RequestIds;
use crate::access_log::request_trace::RequestTrace;
use crate::auth::{ClientIdentity, Intent};
use crate::metrics::Latency;
use crate::sale::{Completion, Failure, success_label};
use crate::serving::ServerContext;
use crate::serving::authorization::authorize_route;
use crate::serving::panics::catch;
use crate::serving::sale::{success_status, write_answer};

/// The sale commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SaleName {
    Grab,
    GrabScript,
    RollbackScript,
    Order,
    Confirm,
    Cancel,
    Take,
    HGetAll,
    HGet,
    HMGet,
}

/// A parsed sale command.
pub(super) enum SaleCommand {
    /// Needs one engine command, or is refused. The fast path pipelines these.
    Single(Result<Command, Problem>, RedisFormat),
    /// A read of counters. Its key matches no promotion id, or several possible ids.
    Counters(CounterRead, RedisFormat),
    Rollback(Rollback, RedisFormat),
}

/// How the result of a sale command is written and counted.
#[derive(Debug)]
pub(crate) struct RedisFormat {
    /// The name of the equivalent HTTP route.
    route: &'static str,
    operation: Operation,
    shape: ReplyShape,
    trace: Option<Box<RequestTrace>>,
}

#[derive(Debug)]
enum ReplyShape {
    /// The same JSON as over HTTP.
    Json,
    /// A script's numeric result.
    Number { as_text: bool },
    /// Counters, if the promotion has this `kind`.
    Hash { kind: Option<u32>, fields: Fields, protocol: Protocol },
}

/// Authorizes and parses a sale command.
pub(super) fn parse(
    name: SaleName,
    args: &[&[u8]],
    session: &Session,
    context: &ServerContext,
) -> SaleCommand {
    session.with_identity(context, |identity| {
        let service = &context.service;
        let protocol = session.protocol;
        let mut sale = parse_as(service, identity, name, args, protocol);

        let (format, order_id) = match &mut sale {
            SaleCommand::Single(command, format) => {
                (format, command.as_ref().ok().and_then(Command::order_id))
            }
            SaleCommand::Counters(_, format) => (format, None),
            SaleCommand::Rollback(rollback, format) => (format, Some(&rollback.order_id)),
        };
        #[cfg(test)]
        crate::serving::panics::fail_point("parse", order_id);

        let log = context.access_log.as_ref();
        let ids = RequestIds::default();
        format.trace = RequestTrace::start(log, ids, None, identity, || order_id.cloned());

        match sale {
            SaleCommand::Single(mut command, format) => {
                context.sale.prepare(identity, Intent::Sale, &mut command);
                SaleCommand::Single(command, format)
            }
            SaleCommand::Rollback(rollback, format) => {
                match context.sale.check_take_over(identity, Intent::Sale) {
                    Ok(()) => SaleCommand::Rollback(rollback, format),
                    Err(problem) => SaleCommand::Single(Err(problem), format),
                }
            }
            SaleCommand::Counters(..) => sale,
        }
    })
}

pub(super) fn parse_as(
    declared: &dyn DeclaredChannels,
    identity: &ClientIdentity,
    name: SaleName,
    args: &[&[u8]],
    protocol: Protocol,
) -> SaleCommand {
    let (route, method) = match name {
        SaleName::Grab | SaleName::GrabScript => (Route::Grabs, Method::POST),
        SaleName::Confirm => (Route::OrderConfirm(""), Method::POST),
        SaleName::Cancel | SaleName::RollbackScript => (Route::OrderCancel(""), Method::POST),
        SaleName::Take => (Route::Order(""), Method::PATCH),
        SaleName::Order => (Route::Order(""), Method::GET),
        SaleName::HGetAll | SaleName::HGet | SaleName::HMGet => (Route::Promotion(""), Method::GET),
    };

    let format = |shape| RedisFormat {
        route: route.name(),
        operation: Operation::of(route, &method),
        shape,
        trace: None,
    };
    let json = |command| SaleCommand::Single(command, format(ReplyShape::Json));

    if let Err(problem) = authorize_route(identity, route, &method) {
        return json(Err(problem));
    }

    let hash = |fields| match CounterRead::parse(args[1]) {
        Ok(read) => {
            let only = read.only_command();
            let format = format(ReplyShape::Hash {
                kind: only.as_ref().and_then(|(_, kind)| *kind),
                fields,
                protocol,
            });
            match only {
                Some((command, _)) => SaleCommand::Single(Ok(command), format),
                None => SaleCommand::Counters(read, format),
            }
        }
        Err(problem) => json(Err(problem)),
    };

    match name {
        SaleName::Grab => json(parse_grab(args, declared)),
        SaleName::Order => json(orders::parse_read(args)),
        SaleName::Confirm => json(orders::parse_confirm(args)),
        SaleName::Cancel => json(orders::parse_cancel(args).map(CancelOrder::into_command)),
        SaleName::Take => {
            json(orders::parse_take(args).map(|change| Command::ChangeOrder(change.into())))
        }

        SaleName::GrabScript => {
            let as_text = script::wants_text(args);
            let grab = script::parse_grab(args, declared).map(|mut grab| {
                grab.is_cart_item = true;
                Command::Grab(grab)
            });
            SaleCommand::Single(grab, format(ReplyShape::Number { as_text }))
        }

        SaleName::RollbackScript => match Rollback::parse(args) {
            Ok((rollback, as_text)) => {
                SaleCommand::Rollback(rollback, format(ReplyShape::Number { as_text }))
            }
            Err(problem) => json(Err(problem)),
        },

        SaleName::HGetAll => hash(Fields::All),
        SaleName::HGet => hash(Fields::one(args[2])),
        SaleName::HMGet => hash(Fields::list(&args[2..])),
    }
}

/// `GRAB order pin ip channel promotion quantity [promotion quantity …] [WAIT]
/// [KEY name value …]`
fn parse_grab(args: &[&[u8]], declared: &dyn DeclaredChannels) -> Result<Command, Problem> {
    let (fields, items) = args.split_at(5);
    let rest = options::parse(items, "items", "WAIT")?;
    let grab = GrabFields {
        order_id: fields[1],
        pin: fields[2],
        ip: fields[3],
        channel: fields[4],
        wait: rest.has_flag,
        keys: rest.keys,
    };

    let items = rest.items.iter().map(|[id, quantity]| (*id, *quantity));
    parse_grab_fields(grab, items, declared).map(Command::Grab)
}

impl RedisFormat {
    /// Appends the reply to a command with this outcome. `scratch` holds a JSON reply until its
    /// length is known.
    pub(crate) fn write(
        &self,
        context: &ServerContext,
        outcome: Result<Answer, Failure>,
        completion: &Completion,
        scratch: &mut Vec<u8>,
        replies: &mut Replies,
    ) {
        let outcome = context.sale.finish(self.operation, outcome, completion, None);

        let start = replies.bytes.len();
        let written = catch(|| self.write_outcome(context, outcome, scratch, replies))
            .inspect_err(|_| replies.bytes.truncate(start));
        self.end_reply(context, written.flatten(), completion.took, replies);
    }

    /// Appends a successful reply and returns its metric label. An error is returned, not appended.
    #[inline]
    fn write_outcome(
        &self,
        context: &ServerContext,
        outcome: Result<Answer, Problem>,
        scratch: &mut Vec<u8>,
        replies: &mut Replies,
    ) -> Result<&'static str, Problem> {
        match &self.shape {
            ReplyShape::Json => outcome.and_then(|answer| {
                scratch.clear();
                let label = write_answer(&answer, || context.service.conditions(), scratch)?;
                replies.bulk(scratch);
                Ok(label)
            }),

            ReplyShape::Number { as_text } => outcome.map(|answer| {
                script::write_number(1, *as_text, replies);
                match answer {
                    // The item has joined a cart.
                    Answer::Order(_) => "granted",
                    answer => success_label(&answer),
                }
            }),

            ReplyShape::Hash { kind, fields, protocol } => {
                counters::hash_of(outcome.as_ref(), *kind, context.service.now()).map(|hash| {
                    replies.protocol = *protocol;
                    fields.write(hash, replies);
                    "ok"
                })
            }
        }
    }

    /// Appends the reply to a call of `rollback.lua`.
    pub(super) fn write_rollback(
        &self,
        context: &ServerContext,
        released: Result<bool, Refusal>,
        completion: &Completion,
        replies: &mut Replies,
    ) {
        let as_text = matches!(self.shape, ReplyShape::Number { as_text: true });
        let number = (released == Ok(true)).into();
        let outcome = released.map(|_| Answer::Done).map_err(Failure::Refused);

        let outcome = context.sale.finish(self.operation, outcome, completion, None);
        let written = outcome.map(|_| {
            script::write_number(number, as_text, replies);
            "ok"
        });
        self.end_reply(context, written, completion.took, replies);
    }

    /// Appends the error, if there is one, and counts the command.
    fn end_reply(
        &self,
        context: &ServerContext,
        written: Result<&'static str, Problem>,
        took: Latency,
        replies: &mut Replies,
    ) {
        let is_grab = self.operation == Operation::Grab;
        let response = match written {
            Ok(label) => (success_status(label), label),
            Err(problem) => {
                match (&self.shape, script::result_code(&problem)) {
                    (ReplyShape::Number { as_text }, Some(number)) if is_grab => {
                        script::write_number(number, *as_text, replies);
                    }
                    _ => replies.problem(&problem),
                }
                (problem.status(), problem.code())
            }
        };

        let trace = self.trace.as_deref();
        context.record_request(trace, self.route, response, took, LoggedOrders::traced);
    }
}
