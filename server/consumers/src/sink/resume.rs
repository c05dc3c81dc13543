//! Continues a webhook or Kafka sink whose position the feed no longer accepts: after a restore, or
//! before a gap.
//!
//! Invariants:
//! - A change keeps its message id across a restore, so a consumer recognises a repeat.
//! - A sink moves to a restored cluster only after its take-over. Until then, the old cluster may
//!   return, and its history would continue.
//! - A gap is skipped only if the operator names it.

use qiang_api::reply::cursor::Cursor;
use serde::Deserialize;

use super::feed::Feed;
use super::state::{PastHistory, SinkState, StateFile};
use super::take_over::TakeOverWait;
use crate::client::url::url_encode;
use crate::client::{Client, until_responds};
use crate::program::Failure;
use crate::program::terminal::{print_stderr, print_warning};

pub(super) const OTHER_HISTORY: &str = "other_history";
const FLOWS_FORGOTTEN: &str = "flows_forgotten";

const UNRELATED_ADVICE: &str = "The cluster does not know how much of the sink's history it has. To \
    continue, delete the state file and pass --feed and --from CURSOR, with the first change in \
    `qiang changes` that your consumer has not processed. Do not start from the oldest change: \
    message ids contain the history id, so the consumer would not recognise the duplicates. See \
    docs/guides/sinks.md";

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct ResumeOptions {
    /// Continue after changes that the cluster can no longer deliver. The sink's error names this
    /// cursor. A later gap stops the sink again
    #[arg(long, value_name = "CURSOR")]
    pub skip_gap: Option<u64>,
}

/// Why a node refuses a position.
#[derive(Debug, Deserialize)]
#[serde(tag = "code", rename_all = "snake_case")]
enum Refusal {
    OtherHistory {
        history: String,
        #[serde(default)]
        awaits_take_over: bool,
        shared_until: Option<Cursor>,
        restored_until: Option<Cursor>,
    },
    FlowsForgotten {
        oldest: Cursor,
    },
}

impl ResumeOptions {
    /// Makes the checkpoint valid for the cluster's feed, or explains why that is not possible.
    pub(super) async fn resume(
        self,
        client: &Client,
        file: &mut StateFile,
        state: &mut SinkState,
    ) -> Result<(), Failure> {
        follow_restore(client, state).await?;
        file.write(state)?;

        self.cross_gap(client, state).await?;
        file.write(state)
    }

    /// Like [`Self::resume`], after `failure` has ended the delivery. Returns that failure unless
    /// the checkpoint has moved.
    pub(super) async fn resume_after(
        self,
        failure: Failure,
        client: &Client,
        file: &mut StateFile,
        state: &mut SinkState,
    ) -> Result<(), Failure> {
        if !failure.has_code(OTHER_HISTORY) && !failure.has_code(FLOWS_FORGOTTEN) {
            return Err(failure);
        }

        let before = state.clone();
        self.resume(client, file, state).await?;
        if *state == before { Err(failure) } else { Ok(()) }
    }

    /// Fails if the feed lacks changes after the checkpoint, unless `--skip-gap` covers them.
    async fn cross_gap(self, client: &Client, state: &mut SinkState) -> Result<(), Failure> {
        // The shards or lanes before a gap, with the gap's end. Cursor 0 is before no gap, because
        // it means the oldest change.
        let mut gaps = Vec::new();
        for (&shard, &cursor) in state.cursors.iter().filter(|(_, cursor)| **cursor > 0) {
            let refusal = refusal_of(client, state, shard, cursor).await?;
            if let Some(Refusal::FlowsForgotten { oldest }) = refusal {
                gaps.push((shard, cursor, oldest.0));
            }
        }

        let start = gaps.iter().map(|(_, cursor, _)| Cursor(*cursor)).min();
        let end = gaps.iter().map(|(_, _, oldest)| Cursor(*oldest)).max();
        let Some((start, end)) = start.zip(end) else {
            return Ok(());
        };

        // Retention keeps moving the end, so the flag only has to be after each start.
        let missing = format!("{} after cursor {start} and up to {end}", state.feed.name());
        if gaps.iter().any(|(_, cursor, _)| Some(*cursor) >= self.skip_gap) {
            return Err(Failure::Refused(format!(
                "any {missing} are in the cluster's state, but cannot be delivered, because a \
                 restore or retention has removed them from the feed ({FLOWS_FORGOTTEN}). Compare \
                 your orders with a snapshot (GET /v1/changes/snapshot). Then continue with \
                 --skip-gap {end}"
            )));
        }

        print_warning(format_args!("skipping the {missing}, which cannot be delivered"));
        state.cursors.extend(gaps.into_iter().map(|(shard, _, oldest)| (shard, oldest)));
        Ok(())
    }
}

/// Moves the checkpoint to the cluster's history, if that is another one.
async fn follow_restore(client: &Client, state: &mut SinkState) -> Result<(), Failure> {
    let mut wait = TakeOverWait::default();
    loop {
        let Some(Refusal::OtherHistory { history, awaits_take_over, shared_until, restored_until }) =
            refusal_of(client, state, 0, 0).await?
        else {
            return Ok(());
        };

        if let Some((shared_until, restored_until)) = shared_until.zip(restored_until) {
            log_restore(state, &history, shared_until);
            move_to(state, history, shared_until, restored_until);
            return Ok(());
        }
        if !awaits_take_over {
            return Err(Failure::Refused(format!(
                "the sink follows history {}, but the cluster has {history} ({OTHER_HISTORY}). \
                 {UNRELATED_ADVICE}",
                state.history
            )));
        }

        wait.pause().await;
    }
}

fn log_restore(state: &SinkState, history: &str, shared_until: Cursor) {
    let earlier = &state.history;
    print_stderr(format_args!(
        "the cluster was restored: the sink follows history {earlier} up to cursor {shared_until}, \
         and then history {history}"
    ));

    let reached = Cursor(state.cursors.values().copied().max().unwrap_or_default());
    if reached > shared_until {
        print_warning(format_args!(
            "the restore has lost what followed cursor {shared_until} of history {earlier}, but the \
             sink had reached {reached}. Your consumer may have orders that the cluster lacks: see \
             docs/operations/restore.md"
        ));
    }
}

/// Moves the checkpoint to `history`, which continues the present one up to `shared_until`.
fn move_to(state: &mut SinkState, history: String, shared_until: Cursor, restored_until: Cursor) {
    // Cursor 0 would skip a gap in silence. Beside shards that have advanced, it is an idle one.
    let is_zero_idle =
        state.feed == Feed::Flows && state.cursors.values().any(|cursor| *cursor > 0);
    let lowest = u64::from(!is_zero_idle);

    // The restore may have kept a part of the next entry, under new cursors.
    let next_entry_end = Cursor::end_of_entry(shared_until.index() + 1);
    for cursor in state.cursors.values_mut() {
        *cursor = if *cursor >= next_entry_end.0 {
            restored_until.0
        } else {
            shared_until.0.min(*cursor).max(lowest)
        };
    }

    let history = std::mem::replace(&mut state.history, history);
    state.past.push(PastHistory { history, until: shared_until.0 });
}

/// Asks the cluster for what follows `cursor`. Returns `None` if it accepts the position.
async fn refusal_of(
    client: &Client,
    state: &SinkState,
    shard: u16,
    cursor: u64,
) -> Result<Option<Refusal>, Failure> {
    let position = format!("after={cursor}&history={}&limit=1", url_encode(&state.history));
    let path = match state.feed {
        Feed::Changes => format!("/v1/changes?{position}"),
        Feed::Flows => format!("/v1/flows?shard={shard}&{position}"),
    };

    until_responds(|| async {
        let Some(problem) = client.refusal(&path).await? else {
            return Ok(None);
        };
        Refusal::deserialize(&problem).map(Some).map_err(|_| {
            let status = problem["status"].as_u64().and_then(|status| status.try_into().ok());
            Failure::from_problem(status.unwrap_or(500), problem.to_string().as_bytes())
        })
    })
    .await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn end(index: u64) -> Cursor {
        Cursor::end_of_entry(index)
    }

    fn state_at(feed: &str, cursors: &[u64]) -> SinkState {
        let mut state: SinkState =
            serde_json::from_value(json!({"history": "a", "feed": feed, "cursors": {}})).unwrap();
        state.cursors = (0..).zip(cursors.iter().copied()).collect();
        state
    }

    #[test]
    fn a_lane_skips_the_restored_part_of_an_entry_only_if_it_has_delivered_the_entry() {
        let within = Cursor::start_of_entry(8).0;
        let mut state = state_at("changes", &[0, end(3).0, end(7).0, within, end(8).0, end(50).0]);
        move_to(&mut state, "b".to_owned(), end(7), end(9));

        let cursors: Vec<u64> = state.cursors.into_values().collect();
        assert_eq!(cursors, [1, end(3).0, end(7).0, end(7).0, end(9).0, end(9).0]);
    }

    #[test]
    fn a_change_keeps_its_history_through_several_restores() {
        let mut state = state_at("flows", &[0, end(3).0]);
        move_to(&mut state, "b".to_owned(), end(7), end(7));
        move_to(&mut state, "c".to_owned(), end(20), end(20));

        assert_eq!(
            [7, 8, 20, 21].map(|index| state.history_of(end(index).0)),
            ["a", "b", "b", "c"]
        );
        assert_eq!(state.cursors[&0], 0);
    }
}
