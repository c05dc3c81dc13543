//! The results, by system and kind of fault.
//!
//! Invariant: every fault that ran is counted, whatever its result.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::buyers::RETRY_AFTER;
use crate::judge::{Findings, GAP_MIN, gaps_in_sales, judge};
use crate::plan::{
    BETWEEN_PAUSES, BUYERS_PER_HOST, CANCELLED_PERCENT, FAULT_MIN, Fault, JITTER, LEADER_CUT_MIN,
    PACE, PAUSE, PAUSES_PER_ROUND, QUANTITY_MAX, STARVATIONS_PER_ROUND, STOCK, Sale,
};
use crate::run::Record;
use crate::systems::{CONNECT_TIMEOUT, Kind, RESPONSE_TIMEOUT};

pub const LIMITS: &str = "\
- Valkey promises no linearizability, and its documentation says that a failover can lose
  acknowledged writes. A loss here is not a bug in Valkey. WAITAOF for a majority does not promise
  to prevent it either, so a run without losses proves no guarantee, for any of the systems.
- No message queue and no MySQL took part. A shop's database might catch an oversold order later.
- A killed process loses no unsynced write, because the kernel keeps it. No machine lost power, so
  the run does not test fsync.
- The zones share one machine and have no latency between them, so replicas hardly lag.
- Faults come one at a time, and all servers are healthy between them. A Sentinel may still have
  its peers' reports of an earlier failure.
- The load is light, so the run says nothing about speed. Losses grow with the rate of orders and
  the length of a cut.
- Gaps depend on the timeouts above and on the machine's load. By default, qiang is a development
  build, while Valkey is optimized.";

/// Describes what is the same for all systems.
pub fn method() -> String {
    let (fault_max, cut_max) = (FAULT_MIN + JITTER, LEADER_CUT_MIN + JITTER);
    let (pause_min, pause_max) = (PAUSE.start, PAUSE.end);
    let (run_min, run_max) = (BETWEEN_PAUSES.start, BETWEEN_PAUSES.end);
    format!(
        "\
- Each host has {BUYERS_PER_HOST} buyers, who are cut off with it. Each reserves 1 to {QUANTITY_MAX} units every {PACE:?}.
  It then cancels {CANCELLED_PERCENT} % of its orders and settles the others.
- Each promotion has {STOCK} units. When it is sold out, the buyer turns to the next one.
- A connection may take {CONNECT_TIMEOUT:?}, and a response {RESPONSE_TIMEOUT:?}. After an error or a timeout, the buyer waits
  {RETRY_AFTER:?} and retries with the same order id, until it has a definite response.
- The leader's zone is cut off for {LEADER_CUT_MIN:?} to {cut_max:?}. When all processes are killed, they start again
  at once. A pause lasts {pause_min:?} to {pause_max:?}, and the other faults {FAULT_MIN:?} to {fault_max:?}.
- A starved leader gets pauses from that range, on a logarithmic scale, and runs for {run_min:?} to {run_max:?}
  between them. Each round has {PAUSES_PER_ROUND} pauses, {STARVATIONS_PER_ROUND} starvations, and each other fault once.
- After each round of faults, every order and every counter is read."
    )
}

#[derive(Default)]
pub struct Report {
    rows: BTreeMap<(Kind, Fault), Row>,
}

#[derive(Default)]
struct Row {
    faults: u32,
    failovers: u32,
    faults_with_losses: u32,
    findings: Findings,
    without_sales: Duration,
    longest_gap: Duration,
}

impl Report {
    /// Judges a sale and counts it. Returns a description of the result.
    pub fn add(&mut self, kind: Kind, sale: &Sale, record: &Record) -> String {
        let found = judge(&record.histories);
        let gaps = gaps_in_sales(&record.histories, sale.ends);
        let without_sales: Duration = gaps.iter().sum();
        let longest_gap = gaps.into_iter().max().unwrap_or_default();
        let row = self.rows.entry((kind, sale.fault)).or_default();
        row.faults += 1;
        row.failovers += u32::from(record.has_failed_over);
        row.faults_with_losses += u32::from(found.lost > 0 || found.oversold > 0);
        row.findings.add(&found);
        row.without_sales += without_sales;
        row.longest_gap = row.longest_gap.max(longest_gap);
        let length = match sale.rhythm {
            Some(it) => format!("{}/{} ms", it.frozen.as_millis(), it.running.as_millis()),
            None => format!("{} ms", sale.fault_lasts.as_millis()),
        };
        let line = format!(
            "{:<6} {:<19} {:<21} {length:>11}, {:>11}, {:>4} orders, {:>3} units oversold, \
             {:>3} orders lost, {:.1} s without sales, longest gap {:.1} s",
            sale.name,
            kind.name(),
            sale.fault.name(),
            if record.has_failed_over { "failover" } else { "no failover" },
            found.acknowledged,
            found.oversold,
            found.lost,
            without_sales.as_secs_f64(),
            longest_gap.as_secs_f64()
        );
        [vec![line], found.other_errors].concat().join("\n  ERROR: ")
    }

    pub fn has_qiang_failed(&self) -> bool {
        let mut rows = self.rows.iter();
        rows.any(|((kind, _), row)| kind.is_qiang() && !row.findings.is_clean())
    }
}

const HEADINGS: [&str; 11] = [
    "system",
    "fault",
    "failovers",
    "orders",
    "units oversold",
    "orders lost (paid)",
    "faults with losses",
    "lost per failover",
    "seconds without sales",
    "longest gap",
    "other errors",
];

impl Row {
    fn cells(&self, kind: Kind, fault: Fault) -> [String; HEADINGS.len()] {
        let (found, faults) = (&self.findings, self.faults);
        let lost_per_failover = match self.failovers {
            0 => "-".to_owned(),
            failovers => format!("{:.1}", found.lost as f64 / f64::from(failovers)),
        };
        [
            kind.name(),
            fault.name().to_owned(),
            format!("{} of {faults}", self.failovers),
            found.acknowledged.to_string(),
            found.oversold.to_string(),
            format!("{} ({})", found.lost, found.lost_paid),
            format!("{} of {faults}", self.faults_with_losses),
            lost_per_failover,
            format!("{:.1}", (self.without_sales / faults).as_secs_f64()),
            format!("{:.1}", self.longest_gap.as_secs_f64()),
            found.other_errors.len().to_string(),
        ]
    }
}

impl fmt::Display for Report {
    /// Writes a Markdown table and its legend.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = vec![HEADINGS.map(str::to_owned)];
        for ((kind, fault), row) in &self.rows {
            lines.push(row.cells(*kind, *fault));
        }
        let widths: [usize; HEADINGS.len()] = std::array::from_fn(|column| {
            let lengths = lines.iter().map(|line| line[column].len());
            lengths.max().unwrap_or(0)
        });
        lines.insert(1, widths.map(|width| "-".repeat(width)));
        for line in lines {
            for (cell, width) in line.iter().zip(widths) {
                write!(f, "| {cell:<width$} ")?;
            }
            writeln!(f, "|")?;
        }
        let sold_out: u64 = self.rows.values().map(|row| row.findings.sold_out).sum();
        writeln!(
            f,
            "
- Failovers: the faults after whose start another server became the leader. The same pause may
  cause one in one system only, so compare the orders lost per failover.
- Orders: acknowledged reservations. On all systems together, {sold_out} promotions sold out.
- Oversold: the most units beyond a promotion's stock that buyers held or had paid for at one time.
  A lost order that was never paid does not count.
- Lost: acknowledged orders that were later missing, or had lost their payment or cancellation.
- Without sales: the gaps of more than {GAP_MIN:?} in which no buyer in any zone got a reservation,
  as a mean for each fault. A reservation that was later lost counts as a sale.
- Longest gap: the longest of those gaps, in seconds. A system that sells nothing loses nothing.
- Other errors: a counter that disagrees with its orders, or a refused order that exists."
        )
    }
}
