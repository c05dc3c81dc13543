//! Runs transcripts against a sequencer. The script acts as the log. It decides which proposals are
//! committed, refused or of unknown outcome, and which entries of other nodes come in between.
//!
//! A follower applies the same log. Whenever nothing is pending, the sequencer's state must equal
//! the follower's.

use std::sync::Arc;

use std::collections::BTreeMap;

use bytes::Bytes;
use qiang_engine::change_set::{ChangeSet, ChangeSetId, ShardRecords};
use qiang_engine::executor::SingleThread;
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::replica::Applied;
use qiang_engine::sequencer::{Sequencer, SequencerAction};
use qiang_engine::shard::{Decision, DecisionContext, Retention, ShardSet, Visibility};
use qiang_engine::{FlowRecord, Replica, ShardIndex};

use crate::script::{self, BEGINNING, ScriptLine};
use crate::support::SingleStep;
use crate::transcripts::Script;

pub struct SequencerScript {
    sequencer: Sequencer<String>,
    context: DecisionContext,
    lease: bool,
    /// The proposals that the script has not resolved yet.
    proposed: BTreeMap<(u64, u64), Bytes>,
    follower: Replica,
    index: u64,
}

impl SequencerScript {
    pub fn new() -> Self {
        SequencerScript {
            sequencer: Sequencer::new(
                Replica::new(1, 1),
                0,
                KnownKeys::new(1, 1),
                Arc::new(SingleThread),
            ),
            context: DecisionContext::at(BEGINNING),
            lease: true,
            proposed: BTreeMap::new(),
            follower: Replica::new(1, 2),
            index: 0,
        }
    }

    fn next_index(&mut self) -> u64 {
        self.index += 1;
        self.index
    }

    /// `turn a: grab …; b: order …` is one batch with the commands of callers a and b.
    fn batch(&mut self, commands: &str) {
        self.sequencer.begin_batch(self.context);
        for command in commands
            .split(';')
            .filter(|command| !command.trim().is_empty())
        {
            let (caller, command) = command.split_once(':').expect("caller: command");
            let command = ScriptLine::of(command.trim()).command();
            self.sequencer
                .handle_command(ShardIndex(0), &command, caller.trim().to_owned())
                .unwrap();
        }
        self.sequencer.end_batch(self.lease);
    }

    /// An entry of the log reaches the follower and the sequencer.
    fn append(&mut self, bytes: &[u8]) -> String {
        let index = self.next_index();
        let folded = self
            .follower
            .apply_change_set(index, &ChangeSet::decode(bytes).unwrap())
            .unwrap();
        self.sequencer.handle_change_set(index, bytes).unwrap();
        match folded {
            Applied::Effective => format!("entry {index} is effective"),
            Applied::Skipped => format!("entry {index} is void"),
        }
    }

    /// Another node decides a command on the committed state.
    fn foreign(&self, change_set_id: ChangeSetId, command: &str) -> Bytes {
        let command = ScriptLine::of(command).command();
        let all = ShardSet::new(self.follower.shards());
        let records = match all.decide(ShardIndex(0), &command, &self.context) {
            Ok(Decision::Records(records)) => records,
            other => panic!("the other node accepts only: {other:?}"),
        };
        ChangeSet {
            change_set_id,
            prev_id: self.follower.last_change_set,
            sections: vec![ShardRecords {
                shard_index: ShardIndex(0),
                records: records.into_iter().map(|(_, record)| record).collect(),
            }],
        }
        .encode()
    }

    /// The full id of a proposal, which also counts client changes.
    fn proposed_id(&self, name: &str) -> ChangeSetId {
        let named = change_set_id(name);
        let proposal = self.proposed.get(&(named.write_session, named.seq));
        proposal.map_or(named, |bytes| ChangeSet::peek(bytes).unwrap().0)
    }

    fn take_proposal(&mut self, name: &str) -> Bytes {
        let change_set_id = change_set_id(name);
        self.proposed
            .remove(&(change_set_id.write_session, change_set_id.seq))
            .unwrap_or_else(|| panic!("{name} was not proposed"))
    }

    fn actions(&mut self) -> Vec<String> {
        let mut actions = Vec::new();
        self.sequencer.take_actions(&mut actions);
        actions.into_iter().map(|action| self.say(action)).collect()
    }

    fn say(&mut self, action: SequencerAction<String>) -> String {
        match action {
            SequencerAction::Reply { to, mut outcomes } => {
                let said = match outcomes.remove(0) {
                    Ok(answer) => script::answer(&answer, self.context.now),
                    Err(refusal) => script::refusal(&refusal),
                };
                format!("reply to {to}: {said}")
            }
            SequencerAction::Propose {
                change_set_id,
                bytes,
            } => {
                let change_set = ChangeSet::decode(&bytes).unwrap();
                self.proposed.insert(
                    (change_set_id.write_session, change_set_id.position()),
                    bytes,
                );
                let records = change_set
                    .sections
                    .iter()
                    .flat_map(|section| &section.records);
                let records: Vec<_> = records.map(FlowRecord::type_name).collect();
                format!(
                    "propose {} after {}: {}",
                    format_tag(change_set.change_set_id),
                    format_tag(change_set.prev_id),
                    records.join(", ")
                )
            }
            SequencerAction::Publish(changes) => {
                let changes = changes.into_iter().map(|change| {
                    let (published, counters) = change.promotion();
                    let mut said = format!("{} {} remaining", published.id(), counters.remaining);
                    change.publish(|published, showing| {
                        if showing == Visibility::Ends {
                            said = format!("{} gone", published.id());
                        }
                    });
                    said
                });
                format!("publish {}", changes.collect::<Vec<_>>().join(", "))
            }
        }
    }

    fn check(&self) {
        assert_eq!(self.sequencer.applied_index(), self.index);
        if self.sequencer.pending() == 0 {
            let replica = self.sequencer.replica();
            assert_eq!(replica.last_change_set, self.follower.last_change_set);
            assert!(
                replica.shards().eq(self.follower.shards()),
                "nothing pending, yet the states differ"
            );
        }
    }
}

impl Script for SequencerScript {
    fn play(&mut self, line: &str) -> Vec<String> {
        let words = ScriptLine::of(line);
        let mut said = Vec::new();
        match words.verb {
            "turn" => self.batch(line["turn".len()..].trim()),
            "wait" => self.context.now = self.context.now.plus_ms(words.word(0).parse().unwrap()),
            "set-back" => self.context.now.0 -= words.word(0).parse::<u64>().unwrap(),
            "deadlines" => {
                self.sequencer.begin_batch(self.context);
                self.sequencer.expire_orders(0).unwrap();
                self.sequencer.end_batch(self.lease);
            }
            "chores" => {
                self.sequencer.begin_batch(self.context);
                let passed_ms = words.number("known-to-have-passed").unwrap_or(0);
                let latest = self.context.now.plus_ms(passed_ms);
                self.sequencer.undo_early_ends(latest).unwrap();
                self.sequencer
                    .run_maintenance(Retention::of(10_000))
                    .unwrap();
                self.sequencer.end_batch(self.lease);
            }
            "lease" => self.lease = words.word(0) == "held",
            "blank" => {
                let index = self.next_index();
                self.sequencer
                    .handle_blank(index, words.number("mine"))
                    .unwrap();
            }
            "other" => {
                let index = self.next_index();
                self.sequencer.handle_other(index);
            }
            "commit" => {
                let bytes = self.take_proposal(words.word(0));
                said.push(self.append(&bytes));
            }
            "refused" => self
                .sequencer
                .handle_refused(self.proposed_id(words.word(0)))
                .unwrap(),
            "unknown" => self
                .sequencer
                .handle_unknown(self.proposed_id(words.word(0))),
            "foreign" => {
                let (name, command) = line["foreign".len()..]
                    .split_once(':')
                    .expect("tag: command");
                let bytes = self.foreign(change_set_id(name.trim()), command.trim());
                said.push(self.append(&bytes));
            }
            "snapshot" => {
                // Another node's state after one more entry that this one never saw.
                let command = line["snapshot".len()..].trim();
                let bytes = self.foreign(
                    ChangeSetId {
                        write_session: 99,
                        seq: 1,
                    },
                    command,
                );
                let index = self.next_index();
                self.follower
                    .apply_change_set(index, &ChangeSet::decode(&bytes).unwrap())
                    .unwrap();
                self.sequencer
                    .handle_snapshot(index, self.follower.clone())
                    .unwrap();
            }
            "pays" => {
                let should_propose = self
                    .sequencer
                    .should_propose(words.word(0).parse().unwrap());
                said.push(if should_propose { "yes" } else { "no" }.to_owned());
            }
            "state" => said.push(format!(
                "{}, {}, {} pending, {} entries void",
                if self.sequencer.deciding() {
                    "deciding"
                } else {
                    "following"
                },
                if self.sequencer.ready() {
                    "ready"
                } else {
                    "not ready"
                },
                self.sequencer.pending(),
                self.sequencer.replica().skipped_entries.len(),
            )),
            verb => panic!("no such verb: {verb}"),
        }
        said.extend(self.actions());
        self.check();
        said
    }
}

/// `7.2` is the second change set of write session 7.
fn change_set_id(name: &str) -> ChangeSetId {
    let (write_session, seq) = name.split_once('.').expect("session.seq");
    ChangeSetId {
        write_session: write_session.parse().unwrap(),
        seq: seq.parse().unwrap(),
    }
}

fn format_tag(change_set_id: ChangeSetId) -> String {
    format!(
        "{}.{}",
        change_set_id.write_session,
        change_set_id.position()
    )
}
