//! Runs transcripts against sixteen shards. Each line is one batch, and `;` separates its commands.
//! The lines that start with `|` are the change events of its log entry.
//!
//! After every batch, a follower and a reloaded snapshot must equal the leader, and reverting the
//! entry must give the state before it.

use std::fmt::Write;
use std::sync::Arc;

use bytes::Bytes;
use qiang_engine::change::{ChangeEvent, EventItem, events_in};
use qiang_engine::command::{CommandChunk, CommandResult};
use qiang_engine::executor::SingleThread;
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::sequencer::{Sequencer, SequencerAction};
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::{ChangeSet, Command, Replica, UnixMs, protocol};

use crate::script::{self, BEGINNING, ScriptLine};
use crate::transcripts::Script;

/// A leader whose entries are committed at once.
pub struct SaleScript {
    pub sequencer: Sequencer<usize>,
    follower: Replica,
    pub now: UnixMs,
    pub protocol_version: u16,
    index: u64,
}

impl SaleScript {
    pub fn new() -> Self {
        let shards = usize::from(SHARDS);
        let (replica, known_keys) = (Replica::new(shards, 1), KnownKeys::new(shards, 1));
        let mut sequencer = Sequencer::new(replica, 0, known_keys, Arc::new(SingleThread));
        sequencer.handle_blank(1, Some(1)).unwrap();
        SaleScript {
            sequencer,
            follower: Replica::new(shards, 2),
            now: BEGINNING,
            protocol_version: protocol::NEWEST,
            index: 1,
        }
    }

    /// Decides and commits one batch. Returns the results and the log entry.
    pub fn batch(&mut self, commands: Vec<Command>) -> (Vec<CommandResult>, Option<Bytes>) {
        let sequencer = &mut self.sequencer;
        sequencer.begin_batch(DecisionContext {
            protocol_version: self.protocol_version,
            ..DecisionContext::at(self.now)
        });
        for (position, command) in commands.into_iter().enumerate() {
            let shard = match &command {
                Command::CreatePromotion { promotion_id, .. }
                | Command::ChangePromotion { promotion_id, .. }
                | Command::CallOff { promotion_id, .. }
                | Command::StopPromotion { promotion_id, .. }
                | Command::DeletePromotion { promotion_id }
                | Command::DiscardPromotion { promotion_id }
                | Command::EndPromotion { promotion_id } => {
                    Some(shard_of(promotion_id).shard_index())
                }
                _ => None,
            };
            // Like the server, record who changed a promotion.
            let command = match shard {
                Some(_) => command.audited(Some("ops")),
                None => command,
            };
            let mut chunks = CommandChunk::split(Arc::new([command]), shard);
            sequencer.submit(chunks.next().unwrap(), position);
        }
        sequencer.decide().unwrap();
        sequencer.expire_orders(0).unwrap();
        sequencer.run_maintenance(Retention::of(1 << 40)).unwrap();
        sequencer.serve_waiting_lists().unwrap();
        sequencer.end_batch(true);
        let (mut results, mut entry, mut actions) = (Vec::new(), None, Vec::new());
        sequencer.take_actions(&mut actions);
        while let Some(action) = actions.pop() {
            match action {
                SequencerAction::Reply { to, mut outcomes } => {
                    results.push((to, outcomes.remove(0)));
                }
                SequencerAction::Propose { bytes, .. } => {
                    self.index += 1;
                    sequencer
                        .handle_change_sets(&[(self.index, bytes.clone())])
                        .unwrap();
                    sequencer.take_actions(&mut actions);
                    entry = Some(bytes);
                }
                SequencerAction::Publish(_) => {}
            }
        }
        results.sort_by_key(|(position, _)| *position);
        (
            results.into_iter().map(|(_, result)| result).collect(),
            entry,
        )
    }

    fn follow(&mut self, entry: &Bytes) {
        let before = self.follower.clone();
        self.follower
            .apply_entries(&[(self.index, entry.clone())], &SingleThread)
            .unwrap();
        assert!(self.follower.shards().eq(self.sequencer.replica().shards()));
        let mut saved = Vec::new();
        self.follower.save(&mut saved, &SingleThread).unwrap();
        let mut loaded = Replica::load(&mut saved.as_slice(), 3, &SingleThread).unwrap();
        assert!(loaded.shards().eq(self.follower.shards()));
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
    order
        .items
        .iter()
        .for_each(|item| format_item(item, &mut text));
    if !order.pools.is_empty() {
        text.push_str(", pools");
        order
            .pools
            .iter()
            .for_each(|pool| format_item(pool, &mut text));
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
