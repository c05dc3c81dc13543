//! Runs transcripts against sixteen shards. Each line is one batch, and `;` separates its commands.
//! The lines that start with `|` are the change events of its log entry.
//!
//! After every batch, a follower and a reloaded snapshot must equal the leader, and reverting the
//! entry must give the state before it.

use std::fmt::Write;

use bytes::Bytes;
use qiang_engine::change::{ChangeEvent, EventItem, events_in};
use qiang_engine::command::CommandResult;
use qiang_engine::executor::SingleThread;
use qiang_engine::routing::SHARDS;
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::{ChangeSet, Command, Replica, UnixMs, protocol};

use crate::driver::{Driver, Schedule, reloaded, sent_to};
use crate::script::{self, BEGINNING, ScriptLine};
use crate::transcripts::Script;

/// A leader whose entries are committed at once.
pub struct SaleScript {
    pub driver: Driver,
    follower: Replica,
    pub now: UnixMs,
    pub protocol_version: u16,
    awaits_take_over: bool,
}

impl SaleScript {
    pub fn new() -> Self {
        SaleScript {
            driver: Driver::leader(Schedule::Together),
            follower: Replica::new(SHARDS.into(), 2),
            now: BEGINNING,
            protocol_version: protocol::NEWEST,
            awaits_take_over: false,
        }
    }

    /// Decides and commits one batch. Returns the results and the log entry.
    pub fn batch(&mut self, commands: Vec<Command>) -> (Vec<CommandResult>, Option<Bytes>) {
        let context = DecisionContext {
            protocol_version: self.protocol_version,
            awaits_take_over: self.awaits_take_over,
            ..DecisionContext::at(self.now)
        };
        // Like the server, record who changed a promotion.
        let audited = |command: Command| match sent_to(&command) {
            Some(_) if !matches!(command, Command::GetPromotion { .. }) => {
                command.audited(Some("ops"))
            }
            _ => command,
        };
        let commands: Vec<Command> = commands.into_iter().map(audited).collect();
        let entry = self.driver.propose(&commands, context, Retention::of(1 << 40));
        (self.driver.commit(), entry)
    }

    fn follow(&mut self, entry: &Bytes) {
        let before = self.follower.clone();
        self.follower.apply_entries(&[(self.driver.index, entry.clone())], &SingleThread).unwrap();
        assert!(self.follower.shards().eq(self.driver.replica().shards()));
        let mut loaded = reloaded(&self.follower, 3);
        let change_set = ChangeSet::decode(entry).unwrap();
        for (shard, record) in change_set.records().collect::<Vec<_>>().into_iter().rev() {
            loaded.shard_mut(shard).revert(record).unwrap();
        }
        assert!(loaded.shards().eq(before.shards()));
    }
}

impl Script for SaleScript {
    fn play(&mut self, line: &str) -> Vec<String> {
        let mut commands = Vec::new();
        for words in line.split(';').map(ScriptLine::of) {
            match words.verb {
                "wait" => self.now = self.now.plus_ms(words.word(0).parse().unwrap()),
                "back" => self.now.0 -= words.word(0).parse::<u64>().unwrap(),
                "restore" => self.awaits_take_over = true,
                "take-over" => self.awaits_take_over = false,
                _ => commands.push(words.command()),
            }
        }
        let (results, entry) = self.batch(commands);
        let format = |result: &CommandResult| match result {
            Ok(answer) => script::answer(answer, self.now),
            Err(refusal) => script::refusal(refusal),
        };
        let mut lines: Vec<String> = results.iter().map(format).collect();
        if let Some(entry) = entry {
            self.follow(&entry);
            lines.extend(events_in(&entry).unwrap().iter().filter_map(format_event));
        }
        lines
    }
}

fn format_event(event: &ChangeEvent) -> Option<String> {
    let ChangeEvent::Order(order) = event else {
        return None;
    };
    let mut text = format!("| {} {}:", event.type_name(), order.order_id);
    order.items.iter().for_each(|item| format_item(item, &mut text));
    if !order.pools.is_empty() {
        text.push_str(", pools");
        order.pools.iter().for_each(|pool| format_item(pool, &mut text));
    }
    Some(text)
}

fn format_item(item: &EventItem, text: &mut String) {
    write!(text, " {}:{}", item.promotion_id, item.quantity.unwrap()).unwrap();
    for (sign, number) in [
        ('-', u64::from(item.released)),
        ('+', u64::from(item.taken)),
        ('@', item.price.map_or(0, |price| price.cents)),
    ] {
        if number > 0 {
            write!(text, "{sign}{number}").unwrap();
        }
    }
}
