//! The webhook sink. It posts one request per change or flow, with CloudEvents headers, signed
//! according to Standard Webhooks
//! (<https://github.com/standard-webhooks/standard-webhooks/blob/main/spec/standard-webhooks.md>).
//!
//! Invariant: the flows of a shard and the changes of a lane are delivered in order, one at a time.
//! Only the [failed](held_back) changes of other orders and promotions may be overtaken. Delivery
//! is at least once. After a restart, requests since the last checkpoint are resent with the same
//! ids.

mod held_back;
mod login;
mod receiver;
mod refresh;
mod retry;
mod schedule;
mod signer;
mod url;

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use self::held_back::{HeldBack, Subject};
use self::receiver::Receiver;
use self::refresh::{Refresher, count_recent};
use self::retry::FailedAttempt;
use self::schedule::Verdict;
use self::url::WebhookUrl;
use super::FlowOptions;
use super::backlog::BacklogCounter;
use super::change_source::{Cursors, SinkPage, SinkSource};
use super::feed::Feed;
use super::flow::SinkFlow;
use super::progress::SinkProgress;
use super::recent_pages::RecentPages;
use super::resume::ResumeOptions;
use super::state::{SinkState, StateFile};
use crate::client::Client;
use crate::program::Failure;
use crate::program::terminal::print_warning;
use qiang_api::units::duration_in;

/// How often a waiting sender checks whether a retry is due, or whether it may continue.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A retry is logged if its delay is at least this long, so that a short outage logs nothing.
const LOGGED_PAUSE_MIN: Duration = Duration::from_secs(6);

const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  export QIANG_WEBHOOK_SECRET=whsec_$(openssl rand -base64 32)\n  \
    qiang sink webhook https://shop.example/qiang --feed changes --concurrency 8 --state webhook.json"
)]
pub struct WebhookOptions {
    /// The URL that every change or flow is posted to. With USER@ before its host, the sink sends
    /// basic authentication, with the password in `QIANG_WEBHOOK_PASSWORD` or --password-file
    #[arg(value_name = "URL")]
    pub url: WebhookUrl,
    /// The checkpoint file, which stores the delivery position
    #[arg(long, value_name = "FILE")]
    pub state: PathBuf,
    /// Read secrets from this file, one per line, instead of `QIANG_WEBHOOK_SECRET`. With two
    /// secrets each request has both signatures, so you can rotate a secret without downtime. The
    /// sink follows changes of the file
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// Read the password of the URL's user from this file instead of `QIANG_WEBHOOK_PASSWORD`. The
    /// sink reads it again after each response with status 401
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// The dead-letter file, for flows that are given up
    #[arg(long, value_name = "FILE", default_value = "undelivered.ndjson")]
    pub dead_letters: PathBuf,
    /// Give up a flow that has failed for this long, once the receiver accepts later ones of
    /// other orders: minutes, or a duration such as 12h
    #[arg(long, value_name = "MINUTES", default_value = "1d")]
    #[arg(value_parser = |text: &str| duration_in(text, Duration::from_mins(1)))]
    pub give_up_after: Duration,
    /// PEM file with the CA certificates to trust for the URL; defaults to the system's trust store
    #[arg(long, value_name = "FILE")]
    pub webhook_ca: Option<PathBuf>,
    /// What to deliver. A new sink needs it; otherwise it defaults to the checkpoint file's feed
    #[arg(long, value_enum)]
    pub feed: Option<Feed>,
    /// With --feed changes: the number of requests in flight, 1 to 16. With more than the default
    /// of 1, only the changes of the same order or promotion stay in order, so a rejected change
    /// does not delay other orders
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=16))]
    pub concurrency: Option<u16>,
    #[command(flatten)]
    pub resume: ResumeOptions,
    #[command(flatten)]
    pub flows: FlowOptions,
}

/// The result of a delivery task, which ends only by a failure.
type DeliveryResult = Result<!, Failure>;

struct Webhook {
    receiver: Arc<Receiver>,
    /// The checkpoint at which the delivery has begun.
    start: SinkState,
    types: Vec<String>,
    dead_letters: PathBuf,
    refresher: Refresher,
    /// Every flow up to these positions is delivered, given up or held back.
    cursors: Mutex<Cursors>,
    held_back: Mutex<HeldBack>,
    progress: Arc<SinkProgress>,
}

/// Sends flows until the future is dropped or a fatal error occurs.
pub(super) async fn run(
    options: WebhookOptions,
    feed: Feed,
    client: Client,
    progress: Arc<SinkProgress>,
) -> Result<(), Failure> {
    let receiver = Arc::new(Receiver::new(&options, feed)?);
    let (mut file, mut state) =
        StateFile::open(&options.state, &client, feed, &options.flows).await?;
    options.resume.resume(&client, &mut file, &mut state).await?;

    loop {
        let Err(failure) =
            deliver(&options, &receiver, &client, &mut file, &mut state, &progress).await;
        options.resume.resume_after(failure, &client, &mut file, &mut state).await?;
    }
}

/// Sends the flows after the checkpoint `state`, and keeps it up to date.
async fn deliver(
    options: &WebhookOptions,
    receiver: &Arc<Receiver>,
    client: &Client,
    file: &mut StateFile,
    state: &mut SinkState,
    progress: &Arc<SinkProgress>,
) -> DeliveryResult {
    let feed = state.feed;
    let keeps_order = options.concurrency <= Some(1);
    let hook = Arc::new(Webhook {
        receiver: receiver.clone(),
        start: state.clone(),
        types: options.flows.types.clone(),
        dead_letters: options.dead_letters.clone(),
        refresher: Refresher {
            client: client.clone(),
            feed,
            wanted: state.wanted(&options.flows),
            types: options.flows.types.clone(),
            senders: options.concurrency.unwrap_or(1),
        },
        cursors: Mutex::new(state.cursors.clone()),
        held_back: Mutex::new(HeldBack::new(options.give_up_after, keeps_order)),
        progress: progress.clone(),
    });

    // Each sender has its own position, so a sender that is retrying does not delay the others.
    let pages = (options.concurrency > Some(1)).then(|| Arc::new(RecentPages::default()));
    let mut senders = JoinSet::new();
    for (sender, cursors) in cursors_by_sender(&state.cursors, feed, options.concurrency) {
        let source =
            SinkSource::begin(client, state, cursors, &options.flows, progress, pages.clone());
        senders.spawn(hook.clone().send_all(sender, source));
    }

    let counter = BacklogCounter::new(client, state, &options.flows, progress);
    senders.spawn(counter.run().map(Ok));

    let mut checkpoint_ticks = interval(CHECKPOINT_INTERVAL);
    loop {
        let ended = tokio::select! {
            ended = senders.join_next() => ended,
            _ = checkpoint_ticks.tick() => None,
        };

        // Save the checkpoint. It stays before the held-back changes, so a restart sends them
        // again.
        state.cursors.clone_from(&hook.cursors());
        hook.held_back().rewind(&mut state.cursors);
        file.write(state)?;
        hook.held_back().report(progress);

        if let Some(ended) = ended {
            return ended.unwrap_or_else(|error| Err(Failure::Server(error.to_string())));
        }
    }
}

/// Divides the lanes of changes among `concurrency` senders. For flows, each shard has a sender.
fn cursors_by_sender(
    cursors: &Cursors,
    feed: Feed,
    concurrency: Option<u16>,
) -> BTreeMap<u16, Cursors> {
    let mut by_sender: BTreeMap<u16, Cursors> = BTreeMap::new();
    for (&lane, &cursor) in cursors {
        let sender = match feed {
            Feed::Changes => lane % concurrency.unwrap_or(1),
            Feed::Flows => lane,
        };
        by_sender.entry(sender).or_default().insert(lane, cursor);
    }
    by_sender
}

impl Webhook {
    fn cursors(&self) -> MutexGuard<'_, Cursors> {
        self.cursors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn held_back(&self) -> MutexGuard<'_, HeldBack> {
        self.held_back.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_wanted(&self, flow: &SinkFlow) -> bool {
        self.types.is_empty() || self.types.contains(&flow.type_name)
    }

    /// Sends the flows of one sender, and retries those that fail. It has one request in flight.
    async fn send_all(self: Arc<Self>, sender: u16, mut source: SinkSource) -> DeliveryResult {
        loop {
            let mut page = self.next_page(sender, &mut source).await?;
            let first_to_send = page.flows.iter().position(|flow| {
                self.is_wanted(flow) && !self.held_back().has_earlier(sender, flow)
            });

            let mut begun_at = Vec::new();
            for next in 0..page.flows.len() {
                if first_to_send == Some(next) {
                    self.held_back().on_new_changes(sender);
                }

                // A copy is soon stale again, so refresh only about one second's worth.
                let end = page.flows.len().min(next + 1 + count_recent(&begun_at));
                let flows = &mut page.flows[next..end];
                begun_at.push(Instant::now());

                let must_wait = |held_back: &HeldBack| {
                    held_back.blocks(sender) || held_back.is_paused(Instant::now())
                };
                if self.retry_while(sender, must_wait).await? {
                    // A buyer may have been erased meanwhile.
                    flows[0].read_at = None;
                }

                let is_done = self.send_new(sender, flows).await?;
                let flow = &flows[0];
                self.advance(page.cursors.keys(), flow.cursor);

                if is_done {
                    self.progress.on_delivered(flow, 1);
                } else {
                    self.progress.on_held_back(flow);
                    self.retry_while(sender, HeldBack::is_full).await?;
                }
            }

            self.cursors().append(&mut page.cursors);
        }
    }

    /// Moves a sender's lanes to `cursor`. It sends in the order of the feed, so that is the
    /// position of all of them, whichever lane the change has.
    fn advance<'a>(&self, lanes: impl Iterator<Item = &'a u16>, cursor: u64) {
        let mut cursors = self.cursors();
        for lane in lanes {
            cursors.entry(*lane).and_modify(|reached| *reached = cursor.max(*reached));
        }
    }

    /// Waits for the sender's next page, and retries its failed flows meanwhile.
    async fn next_page(&self, sender: u16, source: &mut SinkSource) -> Result<SinkPage, Failure> {
        let mut page = Box::pin(source.next(0));
        loop {
            // Keep reading during the retries. A suspended read may hold the lock of a node's
            // health check, for which a retry would wait forever.
            let mut retries = pin!(self.retry_due(sender));
            tokio::select! {
                biased;
                retried = &mut retries => retried?,
                page = &mut page => return retries.await.and(page),
            }

            if let Ok(page) = timeout(POLL_INTERVAL, &mut page).await {
                return page;
            }
        }
    }

    /// Sends the first of `flows` once. Returns false if it is held back.
    async fn send_new(&self, sender: u16, flows: &mut [SinkFlow]) -> Result<bool, Failure> {
        if !self.is_wanted(&flows[0]) {
            return Ok(true);
        }
        if self.held_back().append(sender, &flows[0]) {
            return Ok(false);
        }

        self.refresher.refresh_if_stale(flows).await?;
        let flow = &flows[0];
        let Some(failed) = self.attempt(flow).await? else {
            return Ok(true);
        };

        let verdict = self.held_back().on_failed(sender, flow, &failed, Instant::now());
        if self.held_back().blocks(sender) {
            self.log(flow, &failed, verdict);
        } else {
            print_warning(format_args!(
                "{}: {}; holding back the changes of {} to retry them",
                self.receiver.url,
                failed.why,
                Subject::of(flow)
            ));
        }
        Ok(false)
    }

    /// Sends the retries that are due, and continues with them for as long as the sender must wait.
    /// Returns whether it had to wait.
    async fn retry_while(
        &self,
        sender: u16,
        must_wait: impl Fn(&HeldBack) -> bool,
    ) -> Result<bool, Failure> {
        let mut has_waited = false;
        loop {
            self.retry_due(sender).await?;
            if !must_wait(&self.held_back()) {
                return Ok(has_waited);
            }

            has_waited = true;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends each of the sender's held-back flows that is due now, oldest first.
    async fn retry_due(&self, sender: u16) -> Result<(), Failure> {
        let now = Instant::now();
        loop {
            let Some(flow) = self.held_back().next_due(sender, now) else {
                return Ok(());
            };

            let mut flows = [flow];
            self.refresher.refresh(&mut flows).await?;
            if let Some(failed) = self.attempt(&flows[0]).await? {
                let verdict =
                    self.held_back().on_failed(sender, &flows[0], &failed, Instant::now());
                self.log(&flows[0], &failed, verdict);
                if verdict != Verdict::GiveUp {
                    continue;
                }

                self.refresher.refresh(&mut flows).await?;
                self.write_dead_letter(&flows[0])?;
                self.progress.on_dead_letter();
            }

            self.held_back().remove(sender, &flows[0], now);
            self.progress.on_written(1, None);
        }
    }

    fn log(&self, flow: &SinkFlow, failed: &FailedAttempt, verdict: Verdict) {
        let consequence = match verdict {
            Verdict::Retry(pause) if pause < LOGGED_PAUSE_MIN => return,
            Verdict::Retry(pause) => format!("trying again in {}s", pause.as_secs()),
            Verdict::Overdue => "--give-up-after has passed, so later changes are tried too. If \
                they are accepted and this one still fails, it is given up"
                .to_owned(),
            Verdict::GiveUp => format!("given up, and written to {}", self.dead_letters.display()),
        };

        let what = self.describe(flow);
        print_warning(format_args!("{}: {}; {consequence}: {what}", self.receiver.url, failed.why));
    }

    /// Names a flow or change in the log.
    fn describe(&self, flow: &SinkFlow) -> String {
        let SinkFlow { shard, cursor, .. } = flow;
        match self.start.feed {
            Feed::Changes => format!("the change with cursor {cursor}, of {}", Subject::of(flow)),
            Feed::Flows => format!("the flow of shard {shard} with cursor {cursor}"),
        }
    }

    /// Sends one request. Returns `None` if the receiver accepts it.
    async fn attempt(&self, flow: &SinkFlow) -> Result<Option<FailedAttempt>, Failure> {
        let history = self.start.history_of(flow.cursor);
        let failed = self.receiver.send(flow, history).await?;
        if failed.is_none() {
            self.held_back().on_accepted(flow);
        }
        Ok(failed)
    }

    /// Appends an undeliverable flow to the dead-letter file.
    fn write_dead_letter(&self, flow: &SinkFlow) -> Result<(), Failure> {
        OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&self.dead_letters)
            .and_then(|mut file| {
                file.write_all(format!("{}\n", flow.line).as_bytes())?;
                file.sync_all()
            })
            .map_err(|error| {
                let path = self.dead_letters.display();
                Failure::Server(format!("cannot write to {path}: {error}"))
            })
    }
}
