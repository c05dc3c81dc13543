//! The Kafka sink. The Kafka client is a C library, so it lives in a separate, optional program,
//! `server/kafka`. That program reads flows on stdin and responds once the brokers have
//! acknowledged them.
//!
//! Invariant: flows are checkpointed only after all in-sync replicas have them. After a restart,
//! the program reads the topic to find the flows that were delivered but not checkpointed.

use std::env::current_exe;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;

use tokio::task::{JoinSet, spawn_blocking};

use super::FlowOptions;
use super::backlog::BacklogCounter;
use super::change_source::SinkSource;
use super::feed::Feed;
use super::flow::SinkFlow;
use super::progress::SinkProgress;
use super::resume::ResumeOptions;
use super::state::{SinkState, StateFile};
use crate::client::Client;
use crate::program::Failure;
use crate::program::url_secrets::address_without_password;

const PROGRAM: &str = "qiang-sink-kafka";

/// The approximate number of flows sent before waiting for their acknowledgement.
const BATCH_FLOWS: usize = 20_000;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  \
    qiang sink kafka changes --feed changes --brokers kafka-1:9092,kafka-2:9092 --state kafka.json\n\n\
    Needs the program qiang-sink-kafka beside this one, or in PATH: docs/guides/kafka.md says how to build it.")]
pub struct KafkaOptions {
    /// The topic
    pub topic: String,
    /// The bootstrap brokers
    #[arg(long, value_name = "HOST:PORT,…", value_parser = address_without_password)]
    pub brokers: String,
    /// The checkpoint file, which stores the delivery position
    #[arg(long, value_name = "FILE")]
    pub state: PathBuf,
    /// A file of librdkafka settings, such as TLS and authentication, with one NAME=VALUE per line
    #[arg(long, value_name = "FILE")]
    pub settings: Option<PathBuf>,
    /// What to deliver. A new sink needs it; otherwise it defaults to the checkpoint file's feed
    #[arg(long, value_enum)]
    pub feed: Option<Feed>,
    #[command(flatten)]
    pub resume: ResumeOptions,
    #[command(flatten)]
    pub flows: FlowOptions,
}

/// The producer process. It is killed on drop; the next one recovers its position from the topic.
struct Producer(Child);

/// The producer's stdin and stdout.
struct Pipes {
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

/// Sends flows until the future is dropped or a fatal error occurs.
pub(super) async fn run(
    options: KafkaOptions,
    feed: Feed,
    client: Client,
    progress: Arc<SinkProgress>,
) -> Result<(), Failure> {
    let mut producer = Producer::start(&options)?;

    let (mut file, mut state) =
        StateFile::open(&options.state, &client, feed, &options.flows).await?;
    options.resume.resume(&client, &mut file, &mut state).await?;

    loop {
        let Err(failure) =
            send_all(producer, &options.flows, &client, &mut file, &mut state, &progress).await;
        options.resume.resume_after(failure, &client, &mut file, &mut state).await?;
        producer = Producer::start(&options)?;
    }
}

/// Sends the flows after the checkpoint `state`, and keeps it up to date.
async fn send_all(
    (_program, pipes): (Producer, Pipes),
    options: &FlowOptions,
    client: &Client,
    file: &mut StateFile,
    state: &mut SinkState,
    progress: &Arc<SinkProgress>,
) -> Result<!, Failure> {
    // The producer advances the checkpoint to the end of the topic.
    let request = serde_json::to_string(state).map_err(std::io::Error::from)?;
    let (mut pipes, response) = pipes.exchange(request).await?;
    state.cursors = response.cursors;
    state.offsets = response.offsets;
    file.write(state)?;

    let cursors = state.cursors.clone();
    let mut source = SinkSource::begin(client, state, cursors, options, progress, None);

    // The task ends when the set is dropped.
    let mut counting = JoinSet::new();
    counting.spawn(BacklogCounter::new(client, state, options, progress).run());

    loop {
        let mut page = source.next(BATCH_FLOWS).await?;

        let response;
        (pipes, response) = pipes.exchange(lines(&page.flows, state.feed, &options.types)).await?;

        state.offsets = response.offsets;
        state.cursors.append(&mut page.cursors);
        file.write(state)?;

        for run in page.flows.chunk_by(|one, next| one.shard == next.shard) {
            progress.on_delivered(&run[run.len() - 1], run.len() as u64);
        }
        progress.show();
    }
}

/// Formats the producer's input. Each change is prefixed with its lane, as its JSON has no lane.
fn lines(flows: &[SinkFlow], feed: Feed, types: &[String]) -> String {
    let mut lines = String::new();
    for flow in flows {
        if types.is_empty() || types.contains(&flow.type_name) {
            if feed == Feed::Changes {
                lines.extend([itoa::Buffer::new().format(flow.shard), " "]);
            }
            lines.extend([flow.line.as_str(), "\n"]);
        }
    }
    lines
}

impl Producer {
    fn start(options: &KafkaOptions) -> Result<(Self, Pipes), Failure> {
        let program = current_exe()
            .ok()
            .map(|path| path.with_file_name(PROGRAM))
            .filter(|path| path.is_file())
            .unwrap_or_else(|| PROGRAM.into());
        let mut command = Command::new(program);
        command.args([&options.topic, &options.brokers]);
        command.args(&options.settings);

        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(|error| {
            let why = match error.kind() {
                ErrorKind::NotFound => "it is neither in the directory of the qiang binary nor in PATH".to_owned(),
                _ => error.to_string(),
            };
            Failure::Usage(format!(
                "the program {PROGRAM}, which speaks Kafka's protocol, cannot be started: {why}; docs/guides/kafka.md says how to build it"
            ))
        })?;

        let stdin = child.stdin.take().expect("the stream is piped");
        let stdout = child.stdout.take().expect("the stream is piped");
        Ok((Producer(child), Pipes { stdin, stdout: BufReader::new(stdout) }))
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Pipes {
    /// Sends lines and waits for the producer to report its position.
    async fn exchange(mut self, lines: String) -> Result<(Self, SinkState), Failure> {
        let round_trip = move || {
            let mut response = String::new();

            // A newline ends the request. If the request contains flows, each already ends with a
            // newline. The extra newline then creates an empty line, which makes the producer
            // flush.
            self.stdin.write_all(lines.as_bytes())?;
            self.stdin.write_all(b"\n")?;
            self.stdin.flush()?;
            self.stdout.read_line(&mut response)?;
            Ok::<_, std::io::Error>((self, serde_json::from_str(&response)?))
        };

        let response =
            spawn_blocking(round_trip).await.map_err(|error| Failure::Server(error.to_string()))?;
        // The producer has already printed the reason on stderr.
        response.map_err(|_| Failure::Server(format!("{PROGRAM} has exited")))
    }
}
