//! `qiang flows export`: all flows as NDJSON, one shard after the other, the same lines from a
//! node and from a data directory.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use qiang_engine::ShardId;
use qiang_raft::Flow;
use qiang_raft::offline::Missing;
use serde::Deserialize;

use super::rebuild::tell_missing;
use super::{ExportArgs, shards};
use crate::cli::output::Output;
use crate::client::Client;
use crate::client::flow_reader::{Reader, ends};
use crate::program::terminal::tell;
use crate::program::{Failure, Unfinished};
use crate::verify::offline;
use crate::verify::online::has_all_flows;

/// Bytes gathered before they are written.
const BUFFER_BYTES: usize = 1 << 20;

/// Writes the flows asked for.
pub(crate) async fn run(
    args: &ExportArgs,
    client: &Client,
    out: &mut Output,
) -> Result<(), Failure> {
    let mut sink = Sink {
        buffer: Vec::new(),
        to: out,
        file: args.out.as_deref().map(Unfinished::begin).transpose()?,
        lines: 0,
        begins_at: None,
    };
    let mut lacks = Lacks::default();
    match &args.data_dir {
        Some(dir) => from_directory(args, dir, &mut sink, &mut lacks)?,
        None => from_node(args, client, &mut sink, &mut lacks).await?,
    }
    let (lines, unfinished) = sink.finish()?;
    if let (Some(file), Some(unfinished)) = (&args.out, unfinished) {
        unfinished.finish(file)?;
        tell(format_args!("{lines} flows written to {}", file.display()));
    }
    lacks.tell()
}

/// What an export is without.
#[derive(Default)]
struct Lacks {
    /// Whether earlier flows are gone.
    begins_late: bool,
    /// The latest time at which what is left of a shard's flows begins.
    whole_from: Option<String>,
    missing: Vec<Missing>,
    /// The last flow written of each shard, where the end of the log is lost.
    ends: Vec<(u16, u64)>,
    is_damaged: bool,
}

impl Lacks {
    /// The first flows of a shard, whose others begin at this time, are gone.
    fn beginning(&mut self, begins_at: Option<String>) {
        self.begins_late = true;
        // Times in UTC are in the order of their texts.
        self.whole_from = self.whole_from.take().max(begins_at);
    }

    fn tell(self) -> Result<(), Failure> {
        if self.begins_late {
            let from = self.whole_from.map_or_else(
                || "none are left".to_owned(),
                |from| format!("the export is whole from {from} on"),
            );
            tell(format_args!(
                "earlier flows are not there any more, as after `flow_retention_ms` or a restore: {from}"
            ));
        }
        tell_missing(self.missing.iter());
        for (shard, cursor) in &self.ends {
            tell(format_args!(
                "shard {shard}: the last flow that is left has cursor {cursor}"
            ));
        }
        if self.is_damaged || !self.missing.is_empty() {
            return Err(Failure::Server(
                "the data is damaged: what is whole was written".to_owned(),
            ));
        }
        Ok(())
    }
}

async fn from_node(
    args: &ExportArgs,
    client: &Client,
    sink: &mut Sink<'_>,
    lacks: &mut Lacks,
) -> Result<(), Failure> {
    let ends = ends(client).await?;
    for shard in shards(args.shard) {
        let end = ends.get(usize::from(shard)).copied().unwrap_or(u64::MAX);
        let is_whole = args.after.is_some() || has_all_flows(client, shard).await?;
        let mut reader = Reader::new(client, shard, args.after);
        sink.begins_at = None;
        loop {
            let page = reader.next(Duration::ZERO).await?;
            for line in page.lines() {
                sink.line(line)?;
            }
            if page.is_last_to(end) {
                break;
            }
        }
        if !is_whole {
            lacks.beginning(sink.begins_at.take());
        }
    }
    Ok(())
}

fn from_directory(
    args: &ExportArgs,
    dir: &Path,
    sink: &mut Sink<'_>,
    lacks: &mut Lacks,
) -> Result<(), Failure> {
    let offline = if args.salvage {
        let (offline, is_damaged) = offline::open_damaged(dir)?;
        offline::check_flows_are_left(&offline, dir)?;
        lacks.is_damaged = is_damaged;
        offline
    } else {
        offline::open(dir)?
    };
    for shard in shards(args.shard) {
        let (mut failure, mut last) = (None, None);
        sink.begins_at = None;
        let read = offline.flows(ShardId(shard), args.after.unwrap_or(0), |flow| {
            last = Some((shard, flow.cursor));
            sink.flow(&flow).map_err(|why| {
                failure = Some(why);
                std::io::Error::other("the output cannot be written")
            })
        });
        // What stopped the reading is told rather than that it was stopped.
        if let Some(failure) = failure {
            return Err(failure);
        }
        let read = read.map_err(|error| offline::unreadable(dir, &error))?;
        if read.begins_late {
            lacks.beginning(sink.begins_at.take());
        }
        if read.missing.iter().any(|missing| missing.last.is_none()) {
            lacks.ends.extend(last);
        }
        lacks.missing.extend(read.missing);
    }
    Ok(())
}

struct Sink<'a> {
    buffer: Vec<u8>,
    to: &'a mut Output,
    file: Option<Unfinished>,
    lines: u64,
    /// When the first flow came of the shard that is written.
    begins_at: Option<String>,
}

/// When a flow came, as its line tells it.
#[derive(Deserialize)]
struct At {
    at: String,
}

impl Sink<'_> {
    fn line(&mut self, line: &str) -> Result<(), Failure> {
        let begins = self.buffer.len();
        self.buffer.extend_from_slice(line.as_bytes());
        self.buffer.push(b'\n');
        self.counted(begins)
    }

    fn flow(&mut self, flow: &Flow) -> Result<(), Failure> {
        let begins = self.buffer.len();
        // The same line, with its end, that a node sends.
        crate::api::reply::flow_lines::write_flow(flow, &mut self.buffer);
        self.counted(begins)
    }

    /// Counts the line that begins there in the buffer.
    fn counted(&mut self, begins: usize) -> Result<(), Failure> {
        self.lines += 1;
        if self.begins_at.is_none() {
            let line: Result<At, _> = serde_json::from_slice(&self.buffer[begins..]);
            self.begins_at = line.ok().map(|line| line.at);
        }
        if self.buffer.len() >= BUFFER_BYTES {
            self.write()
        } else {
            Ok(())
        }
    }

    fn write(&mut self) -> Result<(), Failure> {
        match &mut self.file {
            Some(file) => file.file().write_all(&self.buffer)?,
            None => self.to.bytes(&self.buffer)?,
        }
        self.buffer.clear();
        Ok(())
    }

    /// Writes what is left, and says how many lines there were.
    fn finish(mut self) -> Result<(u64, Option<Unfinished>), Failure> {
        self.write()?;
        Ok((self.lines, self.file))
    }
}
