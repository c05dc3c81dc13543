//! Tracks a sink's progress and provides it to the metrics. On a terminal it shows a progress bar.
//! Otherwise it logs one line per minute.
//!
//! Invariant: the lag is zero if and only if no flow is waiting. This also holds while the
//! destination is down, and however old the last flow is.

use std::io::IsTerminal;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{HumanCount, ProgressBar, ProgressDrawTarget, ProgressStyle};
use jiff::Timestamp;
use qiang_engine::routing::SHARDS;

use super::change_source::Cursors;
use super::flow::SinkFlow;
use crate::program::terminal::print_stderr;

/// How often progress is logged when there is no terminal.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, Default)]
struct ShardProgress {
    flows: u64,
    /// The flows that were read but not delivered.
    queued: WaitingFlows,
    /// When this shard started waiting for its next delivery. `None` if no flows are queued.
    stalled_since: Option<Instant>,
    /// The cursors up to which the flows were read for delivery, and counted.
    read_until: u64,
    counted_until: u64,
    /// The flows between those two cursors.
    unread: WaitingFlows,
}

/// Flows that are known to be undelivered.
#[derive(Debug, Clone, Default)]
struct WaitingFlows {
    flows: u64,
    /// The approximate time of the oldest of these flows.
    since: Option<Timestamp>,
}

impl WaitingFlows {
    fn add(&mut self, flow: &SinkFlow) {
        self.flows += 1;
        self.since = self.since.into_iter().chain(flow.due_since).min();
    }

    /// Removes the oldest `flows` flows. `at` is the time of the last removed flow.
    fn remove(&mut self, flows: u64, at: Option<Timestamp>) {
        self.flows = self.flows.saturating_sub(flows);
        self.since = if self.flows > 0 { at.or(self.since) } else { None };
    }
}

#[derive(Debug)]
struct ProgressState {
    shards: Vec<ShardProgress>,
    /// The number of flows that were delivered from the backlog.
    written: u64,
    /// The flows that the database lacks, or the changes that a webhook sink holds back.
    backlog: WaitingFlows,
    /// Since when a webhook sink has been stuck on a change of the backlog.
    backlog_stalled_since: Option<Instant>,
    /// When the sink last delivered a flow, or last found that there was nothing more to read.
    advanced_at: Instant,
    dead_letters: u64,
    line_at: Instant,
    flows_at_line: u64,
}

/// A sink's progress, shared between its tasks.
#[derive(Debug)]
pub(super) struct SinkProgress {
    state: Mutex<ProgressState>,
    bar: Option<ProgressBar>,
}

/// How far the sink is behind.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Lag {
    /// The undelivered flows.
    pub(super) flows: u64,
    /// About the age of the oldest undelivered flow.
    pub(super) seconds: f64,
}

impl SinkProgress {
    pub(super) fn new() -> Self {
        let bar = std::io::stderr().is_terminal().then(bar);
        SinkProgress {
            state: Mutex::new(ProgressState {
                shards: vec![ShardProgress::default(); usize::from(SHARDS)],
                written: 0,
                backlog: WaitingFlows::default(),
                backlog_stalled_since: None,
                advanced_at: Instant::now(),
                dead_letters: 0,
                line_at: Instant::now(),
                flows_at_line: 0,
            }),
            bar,
        }
    }

    fn state(&self) -> MutexGuard<'_, ProgressState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the sink starts to read after these cursors, with nothing queued.
    pub(super) fn on_start(&self, cursors: &Cursors) {
        let mut state = self.state();
        for (shard, cursor) in cursors {
            let shard = &mut state.shards[usize::from(*shard)];
            *shard = ShardProgress {
                flows: shard.flows,
                read_until: *cursor,
                ..ShardProgress::default()
            };
        }
    }

    /// Records that the sink has delivered something, or has nothing left to read.
    pub(super) fn on_advanced(&self) {
        self.state().advanced_at = Instant::now();
    }

    /// Records that a flow was written to the dead-letter file.
    pub(super) fn on_dead_letter(&self) {
        self.state().dead_letters += 1;
    }

    pub(super) fn on_read(&self, flows: &[SinkFlow]) {
        let mut state = self.state();
        for flow in flows {
            let shard = &mut state.shards[usize::from(flow.shard)];
            shard.stalled_since.get_or_insert_with(Instant::now);
            shard.queued.add(flow);

            shard.read_until = flow.cursor;
            if flow.cursor <= shard.counted_until {
                shard.unread.remove(1, flow.due_since);
            }
        }
    }

    /// Records that these lanes have no further changes up to their cursors.
    pub(super) fn on_read_until(&self, cursors: &Cursors) {
        let mut state = self.state();
        for (lane, cursor) in cursors {
            state.shards[usize::from(*lane)].read_until = *cursor;
        }
    }

    /// Adds the flows that are neither read nor counted yet to the lag.
    pub(super) fn on_counted(&self, flows: &[SinkFlow]) {
        let mut state = self.state();
        for flow in flows {
            let shard = &mut state.shards[usize::from(flow.shard)];
            if flow.cursor > shard.read_until.max(shard.counted_until) {
                shard.counted_until = flow.cursor;
                shard.unread.add(flow);
            }
        }
    }

    /// The cursor up to which the sink has read a shard or a lane.
    pub(super) fn read_until(&self, shard: u16) -> u64 {
        self.state().shards[usize::from(shard)].read_until
    }

    /// Whether a shard has flows that were read but not delivered.
    pub(super) fn has_queued(&self, shard: u16) -> bool {
        self.state().shards[usize::from(shard)].queued.flows > 0
    }

    /// Records that a change has moved from its lane to the backlog.
    pub(super) fn on_held_back(&self, change: &SinkFlow) {
        let mut state = self.state();
        state.backlog.flows += 1;

        let lane = &mut state.shards[usize::from(change.shard)];
        lane.queued.remove(1, change.due_since);
        lane.stalled_since = (lane.queued.flows > 0).then(Instant::now);
    }

    /// Records how many flows the backlog has, and the time of the oldest.
    pub(super) fn on_backlog(&self, flows: u64, since: Option<Timestamp>) {
        self.state().backlog = WaitingFlows { flows, since };
        self.show();
    }

    /// Records since when the sink has been stuck on a change of the backlog, if it is.
    pub(super) fn on_backlog_stalled(&self, since: Option<Instant>) {
        self.state().backlog_stalled_since = since;
    }

    /// Records that flows of the backlog were delivered, and the time of the last.
    pub(super) fn on_written(&self, flows: u64, last_at: Option<Timestamp>) {
        let mut state = self.state();
        state.written += flows;
        state.advanced_at = Instant::now();
        state.backlog.remove(flows, last_at);
    }

    /// Records that `flows` flows of one shard were delivered. `last` is the last of them.
    pub(super) fn on_delivered(&self, last: &SinkFlow, flows: u64) {
        let mut state = self.state();
        state.advanced_at = Instant::now();

        let shard = &mut state.shards[usize::from(last.shard)];
        shard.flows += flows;
        shard.queued.remove(flows, last.due_since);
        shard.stalled_since = (shard.queued.flows > 0).then(Instant::now);
    }

    /// When the sink last made progress. If one shard or the backlog has been stalled for longer,
    /// returns the start of that stall. Unlike the lag, this also reveals a sink that cannot reach
    /// the cluster.
    pub(super) fn stalled_since(&self) -> Instant {
        let state = self.state();
        state
            .shards
            .iter()
            .filter_map(|shard| shard.stalled_since)
            .chain(state.backlog_stalled_since)
            .fold(state.advanced_at, Instant::min)
    }

    /// Flows that this process wrote to the dead-letter file.
    pub(super) fn dead_letters(&self) -> u64 {
        self.state().dead_letters
    }

    /// Flows that were delivered by this process.
    pub(super) fn flows(&self) -> u64 {
        let state = self.state();
        state.written + state.shards.iter().map(|shard| shard.flows).sum::<u64>()
    }

    pub(super) fn lag(&self) -> Lag {
        let state = self.state();
        let now = Timestamp::now();
        let age = |at: Option<Timestamp>| at.map_or(0.0, |at| now.duration_since(at).as_secs_f64());

        let mut lag =
            Lag { flows: state.backlog.flows, seconds: age(state.backlog.since).max(0.0) };

        for waiting in state.shards.iter().flat_map(|shard| [&shard.queued, &shard.unread]) {
            lag.flows += waiting.flows;
            lag.seconds = lag.seconds.max(age(waiting.since));
        }

        lag
    }

    /// Updates the bar, or logs a line if one is due.
    pub(super) fn show(&self) {
        let flows = self.flows();
        let lag = self.lag();
        if let Some(bar) = &self.bar {
            bar.set_length(flows + lag.flows);
            bar.set_position(flows);
            bar.set_message(format!("{:.1} s behind", lag.seconds));
            return;
        }

        let mut state = self.state();
        let elapsed = state.line_at.elapsed();
        if elapsed < LOG_INTERVAL {
            return;
        }

        let rate = (flows - state.flows_at_line) as f64 / elapsed.as_secs_f64();
        state.line_at = Instant::now();
        state.flows_at_line = flows;
        print_stderr(format_args!(
            "{} flows delivered, {rate:.0} a second; about {} flows and {:.1} s behind",
            HumanCount(flows),
            HumanCount(lag.flows),
            lag.seconds
        ));
    }

    /// Clears the progress bar.
    pub(super) fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

fn bar() -> ProgressBar {
    let template = "{human_pos} of {human_len} flows [{bar:30}] {per_sec:0}, {msg}";
    let style = ProgressStyle::with_template(template)
        .expect("the template is well formed, as a test shows");
    let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
    bar.set_style(style);
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(shard: u16, index: u64) -> SinkFlow {
        let line = format!(
            r#"{{"cursor":"{}","shard":{shard},"index":{index},"at":"2026-06-18T00:00:00.000Z","type":"told"}}"#,
            qiang_api::reply::cursor::Cursor::start_of_entry(index)
        );
        SinkFlow::read(&line).unwrap()
    }

    #[test]
    fn a_flow_counts_once_whether_it_is_read_or_counted_first() {
        let flows: Vec<SinkFlow> = (1..=6).map(|index| flow(3, index)).collect();
        for read_first in 0..=flows.len() {
            for counted in 0..=flows.len() {
                let progress = SinkProgress::new();
                progress.on_read(&flows[..read_first]);
                progress.on_counted(&flows[..counted]);
                progress.on_counted(&flows[..counted]);
                assert_eq!(progress.lag().flows, read_first.max(counted) as u64);

                progress.on_read(&flows[read_first..]);
                assert_eq!(progress.lag().flows, 6);
                progress.on_delivered(&flows[5], 6);
                assert_eq!(progress.lag(), Lag { flows: 0, seconds: 0.0 });
            }
        }
    }

    #[test]
    fn flows_that_were_read_count_as_lag_until_they_are_delivered() {
        let progress = SinkProgress::new();
        progress.on_read(&[flow(3, 1), flow(3, 2)]);
        assert_eq!(progress.lag().flows, 2);
        assert!(progress.lag().seconds > 0.0);
        progress.on_delivered(&flow(3, 2), 2);
        assert_eq!(progress.lag().flows, 0);
        assert!(progress.lag().seconds <= 0.0);
    }

    #[test]
    fn a_stalled_shard_shows_although_the_others_advance() {
        let progress = SinkProgress::new();
        let started = progress.stalled_since();
        progress.on_backlog(0, None);
        assert_eq!(progress.stalled_since(), started);
        progress.on_read(&[flow(3, 1), flow(4, 1)]);
        let read = Instant::now();
        progress.on_delivered(&flow(4, 1), 1);
        progress.on_advanced();
        assert!(progress.stalled_since() <= read);
        let delivered = Instant::now();
        progress.on_delivered(&flow(3, 1), 1);
        assert!(progress.stalled_since() >= delivered);
    }

    #[test]
    fn bar_shows_delivered_flows_a_whole_rate_and_the_lag() {
        let bar = bar().with_message("1.5 s behind");
        bar.set_length(10_000);
        bar.set_position(3_000);
        let text = qiang_testkit::render(&bar);
        let drawn = "█".repeat(9) + &"░".repeat(21);
        let rate = text
            .strip_prefix(&format!("3,000 of 10,000 flows [{drawn}] "))
            .and_then(|rest| rest.strip_suffix("/s, 1.5 s behind"));
        let is_whole = |rate: &str| rate.replace(',', "").parse::<u64>().is_ok();
        assert!(rate.is_some_and(is_whole), "{text}");
    }
}
