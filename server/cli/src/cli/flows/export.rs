//! `qiang flows export`: writes all flows as NDJSON, shard by shard. A running node and a data
//! directory produce the same lines.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use qiang_api::reply::change_json::FeedLineJson;
use qiang_api::reply::time::Time;
use qiang_consumers::client::Client;
use qiang_consumers::client::flow_reader::HttpFlowReader;
use qiang_consumers::program::terminal::{escape_controls, print_stderr};
use qiang_consumers::program::{AtomicFile, Failure, means_stdout};
use qiang_consumers::verify::offline;
use qiang_consumers::verify::online::has_all_flows;
use qiang_engine::ShardId;
use qiang_raft::Flow;
use qiang_raft::offline::Missing;

use super::rebuild::report_missing;
use super::{ExportArgs, shards};
use crate::cli::Session;
use crate::cli::cells::local_time;
use crate::cli::output::Output;

const BUFFER_BYTES: usize = 1 << 20;

pub(crate) async fn run(args: &ExportArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let target = args.out.as_deref().filter(|path| !means_stdout(path));
    let mut writer = ExportWriter {
        buffer: Vec::new(),
        to: out,
        file: target.map(AtomicFile::begin).transpose()?,
        lines: 0,
        begins_at: None,
    };

    let mut gaps = Gaps::default();
    match &args.data_dir {
        Some(dir) => from_directory(args, dir, &mut writer, &mut gaps)?,
        None => from_node(args, client, &mut writer, &mut gaps).await?,
    }

    let (lines, atomic_file) = writer.finish()?;
    if let (Some(file), Some(atomic_file)) = (target, atomic_file) {
        atomic_file.finish(file)?;
        print_stderr(format_args!("{lines} flows written to {}", file.display()));
    }
    gaps.report()
}

/// What is missing from an export.
#[derive(Default)]
struct Gaps {
    /// Whether the oldest flows of any shard have been deleted.
    begins_late: bool,
    /// The export is complete from this time on. Each truncated shard starts at or before it.
    complete_from: Option<Time>,
    missing: Vec<Missing>,
    /// The shards whose newest flows are lost, each with its last exported cursor.
    ends: Vec<(u16, u64)>,
    is_damaged: bool,
}

impl Gaps {
    /// Records that a shard's oldest flows are deleted and that the remaining ones start at
    /// `begins_at`.
    fn note_truncated_start(&mut self, begins_at: Option<Time>) {
        self.begins_late = true;
        self.complete_from = self.complete_from.take().max(begins_at);
    }

    fn report(self) -> Result<(), Failure> {
        if self.begins_late {
            let from = self.complete_from.map_or_else(
                || "none are left".to_owned(),
                |from| format!("the export is complete from {} on", local_time(from)),
            );
            print_stderr(format_args!(
                "earlier flows are no longer available, for example after `flow_retention_ms` or a restore: {from}"
            ));
        }

        report_missing(self.missing.iter());
        for (shard, cursor) in &self.ends {
            print_stderr(format_args!(
                "shard {shard}: the last remaining flow has cursor {cursor}"
            ));
        }

        if self.is_damaged || !self.missing.is_empty() {
            return Err(Failure::Server(
                "the data is damaged: only the intact flows were written".to_owned(),
            ));
        }
        Ok(())
    }
}

async fn from_node(
    args: &ExportArgs,
    client: &Client,
    writer: &mut ExportWriter<'_>,
    gaps: &mut Gaps,
) -> Result<(), Failure> {
    let ends = client.committed_indexes().await?;
    for shard in shards(args.shard) {
        let end = ends.get(usize::from(shard)).copied().unwrap_or(u64::MAX);
        let is_whole = args.after.is_some() || has_all_flows(client, shard).await?;

        let mut reader = HttpFlowReader::new(client, shard, args.after);
        writer.begins_at = None;
        loop {
            let page = reader.next(Duration::ZERO).await?;
            for line in page.lines() {
                writer.line(line)?;
            }
            if page.covers(end) {
                break;
            }
        }

        if !is_whole {
            gaps.note_truncated_start(writer.begins_at.take());
        }
    }
    Ok(())
}

fn from_directory(
    args: &ExportArgs,
    dir: &Path,
    writer: &mut ExportWriter<'_>,
    gaps: &mut Gaps,
) -> Result<(), Failure> {
    let offline = if args.salvage {
        let (offline, is_damaged) = offline::open_damaged(dir)?;
        offline::check_flows_are_left(&offline, dir)?;
        gaps.is_damaged = is_damaged;
        offline
    } else {
        offline::open(dir)?
    };

    let erased_pins = offline.erased_pins().map_err(|error| offline::unreadable(dir, &error))?;

    for shard in shards(args.shard) {
        let mut failure = None;
        let mut last_flow = None;
        writer.begins_at = None;
        let read = offline.flows(ShardId(shard), args.after.unwrap_or(0), |mut flow| {
            erased_pins.redact_flow(flow.index, &mut flow.record);
            last_flow = Some((shard, flow.cursor));
            writer.flow(&flow).map_err(|why| {
                failure = Some(why);
                std::io::Error::other("the output cannot be written")
            })
        });

        // Report the write error itself, not the aborted read that it caused.
        if let Some(failure) = failure {
            return Err(failure);
        }
        let read = read.map_err(|error| offline::unreadable(dir, &error))?;

        if read.begins_late {
            gaps.note_truncated_start(writer.begins_at.take());
        }
        if read.missing.iter().any(|missing| missing.last.is_none()) {
            gaps.ends.extend(last_flow);
        }
        gaps.missing.extend(read.missing);
    }
    Ok(())
}

struct ExportWriter<'a> {
    buffer: Vec<u8>,
    to: &'a mut Output,
    file: Option<AtomicFile>,
    lines: u64,
    /// The time of the first flow of the current shard.
    begins_at: Option<Time>,
}

impl ExportWriter<'_> {
    fn line(&mut self, line: &str) -> Result<(), Failure> {
        let line_start = self.buffer.len();
        self.buffer.extend_from_slice(line.as_bytes());
        self.buffer.push(b'\n');
        self.counted(line_start)
    }

    fn flow(&mut self, flow: &Flow) -> Result<(), Failure> {
        let line_start = self.buffer.len();
        // The same line that a node sends, including the newline.
        qiang_api::reply::flow_lines::write_flow(flow, &mut self.buffer);
        self.counted(line_start)
    }

    /// Counts the line that starts at offset `line_start`, and flushes the buffer if it is full.
    fn counted(&mut self, line_start: usize) -> Result<(), Failure> {
        self.lines += 1;
        if self.begins_at.is_none() {
            let line: Result<FeedLineJson, _> = serde_json::from_slice(&self.buffer[line_start..]);
            self.begins_at = line.ok().map(|line| line.at);
        }

        if self.buffer.len() >= BUFFER_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<(), Failure> {
        let lines = String::from_utf8_lossy(&self.buffer);
        let lines = escape_controls(&lines);
        match &mut self.file {
            Some(file) => file.file().write_all(lines.as_bytes())?,
            None => self.to.bytes(lines.as_bytes())?,
        }
        self.buffer.clear();
        Ok(())
    }

    /// Flushes the buffer. Returns the number of lines and the output file.
    fn finish(mut self) -> Result<(u64, Option<AtomicFile>), Failure> {
        self.write()?;
        Ok((self.lines, self.file))
    }
}
