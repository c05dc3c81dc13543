//! Runs transcripts against one shard. The text after `|` is the flow that was written, if any.

use qiang_engine::ShardIndex;
use qiang_engine::limits::PURGE_BUDGET;
use qiang_engine::record::{FlowRecord, ReturnedFrom};
use qiang_engine::shard::{DecisionContext, Retention, ScheduleRules};

use crate::script::{self, BEGINNING, ScriptLine};
use crate::support::DrivenShard;
use crate::transcripts::Script;

pub struct ShardScript {
    driven: DrivenShard,
    context: DecisionContext,
    /// How long closed orders of closed promotions are kept, in milliseconds.
    retention_ms: u64,
}

impl ShardScript {
    pub fn new() -> Self {
        ShardScript {
            driven: DrivenShard::new(1),
            context: DecisionContext::at(BEGINNING),
            retention_ms: 10_000,
        }
    }

    /// Performs all time-driven changes that are due.
    fn pass_time(&mut self) -> Vec<String> {
        let now = self.context.now;
        let mut said = Vec::new();
        while let Some(slot) = self.driven.shard.first_due(now) {
            let records = self.driven.alone().expiry_records(ShardIndex(0), slot, now);
            said.extend(records.iter().map(|(_, record)| format_record(record)));
            self.driven.apply_all(records);
        }
        for record in ScheduleRules::of(&self.driven.shard).ended(now, usize::MAX) {
            said.push(format_record(&record));
            self.driven.apply(record);
        }
        let all = self.driven.alone();
        let retention = Retention::of(self.retention_ms);
        let (records, _) = all.purge_records(ShardIndex(0), 0, now, retention, PURGE_BUDGET);
        said.extend(records.iter().map(|(_, record)| format_record(record)));
        self.driven.apply_all(records);
        said.sort();
        said
    }
}

impl Script for ShardScript {
    fn play(&mut self, line: &str) -> Vec<String> {
        let words = ScriptLine::of(line);
        match words.verb {
            "wait" => {
                let ms: u64 = words.word(0).parse().unwrap();
                self.context.now = self.context.now.plus_ms(ms);
                self.pass_time()
            }
            "degraded" => {
                self.context.rate_percent = words.word(0).parse().unwrap();
                Vec::new()
            }
            _ => {
                let records = self.driven.records.len();
                let said = match self.driven.execute(&words.command(), &self.context) {
                    Ok(answer) => script::answer(&answer, self.context.now),
                    Err(rejection) => script::rejection(&rejection),
                };
                let flow = self
                    .driven
                    .records
                    .get(records)
                    .map(|record| format!(" | {}", record.type_name()));
                vec![said + &flow.unwrap_or_default()]
            }
        }
    }
}

/// Formats a time-driven record.
fn format_record(record: &FlowRecord) -> String {
    match record {
        FlowRecord::Returned { order_id, reason, from, .. } => {
            let from = match from {
                ReturnedFrom::Held => "held",
                ReturnedFrom::Waiting { .. } => "waiting",
                ReturnedFrom::Tentative => "tentative",
                ReturnedFrom::Confirmed { .. } => "confirmed",
                ReturnedFrom::Unknown { .. } => "unknown",
            };
            format!("{order_id} returned ({}), was {from} | returned", reason.as_str())
        }
        FlowRecord::PromotionClosed { promotion_id, reason, .. } => {
            format!("{promotion_id} closed ({reason:?}) | promotion_closed")
        }
        FlowRecord::Forgotten { orders, .. } => {
            let orders = orders.iter().map(|order| order.order_id.to_string());
            let mut orders: Vec<String> = orders.collect();
            orders.sort();
            format!("forgot {} | forgotten", orders.join(", "))
        }
        other => format!("{} | {}", "unexpected", other.type_name()),
    }
}
