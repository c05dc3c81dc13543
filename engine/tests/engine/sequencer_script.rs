//! Runs transcripts against a sequencer. The script acts as the log. It decides which proposals are
//! committed, refused or of unknown outcome, and which entries of other nodes come in between.
//!
//! A follower applies the same log. Whenever nothing is pending, the sequencer's state must equal
//! the follower's.

use bytes::Bytes;
use qiang_engine::change_set::{ChangeSet, ChangeSetId, ShardRecords};
use qiang_engine::replica::Applied;
use qiang_engine::shard::{Decision, DecisionContext, Retention, ShardSet};
use qiang_engine::{FlowRecord, Replica, ShardIndex};

use crate::driver::{Driver, Performed, Schedule};
use crate::script::{self, BEGINNING, ScriptLine};
use crate::transcripts::Script;

pub struct SequencerScript {
    driver: Driver,
    context: DecisionContext,
    /// The caller of each chunk.
    callers: Vec<String>,
}

impl SequencerScript {
    pub fn new() -> Self {
        let mut driver = Driver::new(Replica::new(1, 1), Schedule::Serial);
        driver.follower = Some(Replica::new(1, 2));
        SequencerScript { driver, context: DecisionContext::at(BEGINNING), callers: Vec::new() }
    }

    /// `turn a: grab …; b: order …` is one batch with the commands of callers a and b.
    fn batch(&mut self, commands: &str) {
        self.driver.begin_batch(self.context);
        for command in commands.split(';').filter(|command| !command.trim().is_empty()) {
            let (caller, command) = command.split_once(':').expect("caller: command");
            let command = ScriptLine::of(command.trim()).command();
            self.callers.push(caller.trim().to_owned());
            self.driver.decide_on(ShardIndex(0), vec![command]);
        }
        self.driver.end_batch();
    }

    /// An entry of the log reaches the follower and the sequencer.
    fn append(&mut self, bytes: &Bytes) -> String {
        match self.driver.append(bytes).unwrap() {
            Applied::Effective => format!("entry {} is effective", self.driver.index),
            Applied::Skipped => format!("entry {} is void", self.driver.index),
        }
    }

    /// Another node decides a command on the committed state.
    fn foreign(&self, change_set_id: ChangeSetId, command: &str) -> Bytes {
        let command = ScriptLine::of(command).command();
        let all = ShardSet::new(self.driver.follower().shards());
        let records = match all.decide(ShardIndex(0), &command, &self.context) {
            Ok(Decision::Records(records)) => records,
            other => panic!("the other node accepts only: {other:?}"),
        };
        ChangeSet {
            change_set_id,
            prev_id: self.driver.follower().last_change_set,
            sections: vec![ShardRecords {
                shard_index: ShardIndex(0),
                records: records.into_iter().map(|(_, record)| record).collect(),
            }],
        }
        .encode()
    }

    /// The position of an unresolved proposal, and its full id, which also counts client changes.
    fn proposal(&self, name: &str) -> Option<(usize, ChangeSetId)> {
        let proposed = self.driver.proposed.iter();
        let ids = proposed.map(|bytes| ChangeSet::peek(bytes).unwrap().0);
        ids.enumerate().rfind(|(_, id)| format_tag(*id) == name)
    }

    fn proposed_id(&self, name: &str) -> ChangeSetId {
        self.proposal(name).map_or(change_set_id(name), |(_, id)| id)
    }

    fn say(&self, action: &Performed) -> String {
        match action {
            Performed::Reply(chunk, results) => {
                let said = match &results[0] {
                    Ok(answer) => script::answer(answer, self.context.now),
                    Err(refusal) => script::refusal(refusal),
                };
                format!("reply to {}: {said}", self.callers[*chunk])
            }
            Performed::Propose(bytes) => {
                let change_set = ChangeSet::decode(bytes).unwrap();
                let records = change_set.sections.iter().flat_map(|section| &section.records);
                let records: Vec<_> = records.map(FlowRecord::type_name).collect();
                format!(
                    "propose {} after {}: {}",
                    format_tag(change_set.change_set_id),
                    format_tag(change_set.prev_id),
                    records.join(", ")
                )
            }
            Performed::Publish(changes) => {
                let changes = changes.iter().map(|(id, remaining)| match remaining {
                    Some(remaining) => format!("{id} {remaining} remaining"),
                    None => format!("{id} gone"),
                });
                format!("publish {}", changes.collect::<Vec<_>>().join(", "))
            }
        }
    }
}

impl Script for SequencerScript {
    fn play(&mut self, line: &str) -> Vec<String> {
        // After these verbs, the line has commands with their own keys.
        let verb = ["turn", "foreign", "snapshot"].into_iter().find(|verb| line.starts_with(verb));
        let words = ScriptLine::of(verb.unwrap_or(line));
        let mut said = Vec::new();
        match words.verb {
            "turn" => self.batch(line["turn".len()..].trim()),
            "wait" => self.context.now = self.context.now.plus_ms(words.word(0).parse().unwrap()),
            "set-back" => self.context.now.0 -= words.word(0).parse::<u64>().unwrap(),
            "deadlines" => {
                self.driver.begin_batch(self.context);
                self.driver.sequencer.expire_orders(0).unwrap();
                self.driver.end_batch();
            }
            "chores" => {
                self.driver.begin_batch(self.context);
                let passed_ms = words.number("known-to-have-passed").unwrap_or(0);
                let latest = self.context.now.plus_ms(passed_ms);
                self.driver.sequencer.undo_early_ends(latest).unwrap();
                self.driver.sequencer.run_maintenance(Retention::of(10_000)).unwrap();
                self.driver.end_batch();
            }
            "lease" => self.driver.has_lease = words.word(0) == "held",
            "blank" => self.driver.append_blank(words.number("mine")),
            "other" => {
                self.driver.index += 1;
                self.driver.sequencer.handle_other(self.driver.index);
            }
            "commit" => {
                let (position, _) = self.proposal(words.word(0)).expect("it was proposed");
                let bytes = self.driver.proposed.remove(position).unwrap();
                said.push(self.append(&bytes));
            }
            "refused" => {
                let id = self.proposed_id(words.word(0));
                self.driver.sequencer.handle_refused(id).unwrap();
            }
            "unknown" => {
                let id = self.proposed_id(words.word(0));
                self.driver.sequencer.handle_unknown(id);
            }
            "foreign" => {
                let (name, command) =
                    line["foreign".len()..].split_once(':').expect("tag: command");
                let bytes = self.foreign(change_set_id(name.trim()), command.trim());
                said.push(self.append(&bytes));
            }
            "snapshot" => {
                // Another node's state after one more entry that this one never saw.
                let command = line["snapshot".len()..].trim();
                let bytes = self.foreign(ChangeSetId { write_session: 99, seq: 1 }, command);
                let (index, follower) =
                    (self.driver.index + 1, self.driver.follower.as_mut().unwrap());
                follower.apply_change_set(index, &ChangeSet::decode(&bytes).unwrap()).unwrap();
                self.driver.install(index, self.driver.follower().clone());
            }
            "pays" => {
                let should_propose =
                    self.driver.sequencer.should_propose(words.word(0).parse().unwrap());
                said.push(if should_propose { "yes" } else { "no" }.to_owned());
            }
            "state" => said.push(format!(
                "{}, {}, {} pending, {} entries void",
                if self.driver.sequencer.deciding() { "deciding" } else { "following" },
                if self.driver.sequencer.ready() { "ready" } else { "not ready" },
                self.driver.sequencer.pending(),
                self.driver.sequencer.replica().skipped_entries.len(),
            )),
            verb => panic!("no such verb: {verb}"),
        }
        self.driver.perform_actions();
        let performed = std::mem::take(&mut self.driver.performed);
        said.extend(performed.iter().map(|action| self.say(action)));
        self.driver.check_follower();
        said
    }
}

/// `7.2` is the second change set of write session 7.
fn change_set_id(name: &str) -> ChangeSetId {
    let (write_session, seq) = name.split_once('.').expect("session.seq");
    ChangeSetId { write_session: write_session.parse().unwrap(), seq: seq.parse().unwrap() }
}

fn format_tag(change_set_id: ChangeSetId) -> String {
    format!("{}.{}", change_set_id.write_session, change_set_id.position())
}
