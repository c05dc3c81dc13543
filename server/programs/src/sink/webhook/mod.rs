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
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::header::AUTHORIZATION;
use hyper::{Method, Request, StatusCode};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use jiff::Timestamp;
use qiang_api::reply::cursor::Cursor;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use self::held_back::{HeldBack, Subject};
use self::login::Login;
use self::refresh::Refresher;
use self::retry::{FailedAttempt, cause_of};
use self::schedule::Verdict;
use self::signer::Signer;
use self::url::WebhookUrl;
use super::FlowOptions;
use super::backlog::BacklogCounter;
use super::change_source::{Cursors, SinkPage, SinkSource};
use super::feed::Feed;
use super::flow::SinkFlow;
use super::progress::SinkProgress;
use super::state::StateFile;
use crate::client::{Client, trust};
use crate::program::Failure;
use crate::program::terminal::print_warning;
use qiang_api::units::duration_in;

/// The response timeout, within the range that the standard recommends.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// A response's body is read only so that its connection can be reused. Beyond these limits, a new
/// connection is cheaper.
const BODY_BYTES_MAX: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(1);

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
    pub flows: FlowOptions,
}

/// The result of a delivery task. An error is fatal.
type DeliveryResult = Result<(), Failure>;

struct Webhook {
    http: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    url: WebhookUrl,
    login: Option<Login>,
    signer: Signer,
    history: String,
    feed: Feed,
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
) -> DeliveryResult {
    let signer = Signer::new(options.secret_file.as_deref())?;
    let login = Login::new(options.url.user.as_deref(), options.password_file.as_deref())?;
    let (mut file, mut state) =
        StateFile::open(&options.state, &client, feed, &options.flows).await?;

    let keeps_order = options.concurrency <= Some(1);
    let hook = Arc::new(Webhook {
        http: http_client(options.webhook_ca.as_ref())?,
        url: options.url,
        login,
        signer,
        history: state.history.clone(),
        feed,
        types: options.flows.types.clone(),
        dead_letters: options.dead_letters,
        refresher: Refresher {
            client: client.clone(),
            feed,
            wanted: state.wanted(&options.flows),
            types: options.flows.types.clone(),
        },
        cursors: Mutex::new(state.cursors.clone()),
        held_back: Mutex::new(HeldBack::new(options.give_up_after, keeps_order)),
        progress: progress.clone(),
    });

    // Each sender has its own reader, so a sender that is retrying does not delay the others.
    let mut senders = JoinSet::new();
    for (sender, cursors) in cursors_by_sender(&state.cursors, feed, options.concurrency) {
        let source = SinkSource::begin(&client, &state, cursors, &options.flows, &progress);
        senders.spawn(hook.clone().send_all(sender, source));
    }

    let counter = BacklogCounter::new(&client, &state, &options.flows, &progress);
    senders.spawn(async { match counter.run().await {} });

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
        file.write(&state)?;
        hook.held_back().report(&progress);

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

fn http_client(
    authority: Option<&PathBuf>,
) -> Result<legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>, Failure> {
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(trust::with_roots(authority.map(PathBuf::as_path))?)
        .https_or_http()
        .enable_http1()
        .build();
    Ok(legacy::Client::builder(TokioExecutor::new()).build(connector))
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

            for next in 0..page.flows.len() {
                if first_to_send == Some(next) {
                    self.held_back().on_new_changes(sender);
                }

                let flows = &mut page.flows[next..];
                let must_wait = |held_back: &HeldBack| {
                    held_back.blocks(sender) || held_back.is_paused(Instant::now())
                };
                if self.retry_while(sender, must_wait).await? {
                    // A buyer may have been erased meanwhile.
                    flows[0].read_at = None;
                }

                let is_done = self.send_new(sender, flows).await?;
                let flow = &flows[0];
                self.cursors().insert(flow.shard, flow.cursor);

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

    /// Waits for the sender's next page, and retries its failed flows meanwhile.
    async fn next_page(&self, sender: u16, source: &mut SinkSource) -> Result<SinkPage, Failure> {
        let mut page = Box::pin(source.next(0));
        loop {
            self.retry_due(sender).await?;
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

        self.refresher.refresh_if_stale(flows).await;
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
                self.url,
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
    async fn retry_due(&self, sender: u16) -> DeliveryResult {
        let now = Instant::now();
        loop {
            let Some(flow) = self.held_back().next_due(sender, now) else {
                return Ok(());
            };

            let mut flows = [flow];
            self.refresher.refresh(&mut flows).await;
            if let Some(failed) = self.attempt(&flows[0]).await? {
                let verdict =
                    self.held_back().on_failed(sender, &flows[0], &failed, Instant::now());
                self.log(&flows[0], &failed, verdict);
                if verdict != Verdict::GiveUp {
                    continue;
                }

                self.refresher.refresh(&mut flows).await;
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
        print_warning(format_args!("{}: {}; {consequence}: {what}", self.url, failed.why));
    }

    /// Names a flow or change in the log.
    fn describe(&self, flow: &SinkFlow) -> String {
        let SinkFlow { shard, cursor, .. } = flow;
        match self.feed {
            Feed::Changes => format!("the change with cursor {cursor}, of {}", Subject::of(flow)),
            Feed::Flows => format!("the flow of shard {shard} with cursor {cursor}"),
        }
    }

    /// Sends one request. Returns `None` if the receiver accepts it.
    async fn attempt(&self, flow: &SinkFlow) -> Result<Option<FailedAttempt>, Failure> {
        let response = match timeout(RESPONSE_TIMEOUT, self.http.request(self.request(flow)?)).await
        {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Ok(Some(FailedAttempt::without_response(cause_of(&error)))),
            Err(_) => {
                let why = format!("it did not respond within {} s", RESPONSE_TIMEOUT.as_secs());
                return Ok(Some(FailedAttempt::without_response(why)));
            }
        };

        // Only the status counts, so an error in the body is ignored.
        let (head, body) = response.into_parts();
        let _ = timeout(BODY_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await;

        // The standard defines 410 as a request to stop sending.
        if head.status == StatusCode::GONE {
            let url = &self.url;
            let feed = self.feed.name();
            let message = format!("{url} accepts no more {feed}: it responded with 410");
            return Err(Failure::Refused(message));
        }

        if head.status == StatusCode::UNAUTHORIZED
            && let Some(login) = &self.login
        {
            login.reload();
        }

        if !head.status.is_success() {
            return Ok(Some(FailedAttempt::with_response(head.status, &head.headers)));
        }
        self.held_back().on_accepted(flow);
        Ok(None)
    }

    fn request(&self, flow: &SinkFlow) -> Result<Request<Full<Bytes>>, Failure> {
        let id = match self.feed {
            Feed::Changes => format!("{}-{}", self.history, Cursor(flow.cursor)),
            Feed::Flows => format!("{}-{}-{}", self.history, flow.shard, Cursor(flow.cursor)),
        };
        let timestamp = Timestamp::now().as_second();
        let signature = self.signer.sign(&id, timestamp, &flow.line);

        let mut request = Request::builder().method(Method::POST).uri(&self.url.uri);
        if let Some(login) = &self.login {
            request = request.header(AUTHORIZATION, login.header());
        }

        request
            .header("user-agent", crate::USER_AGENT)
            .header("content-type", "application/json")
            .header("webhook-id", &id)
            .header("webhook-timestamp", timestamp)
            .header("webhook-signature", signature)
            .header("ce-specversion", "1.0")
            .header("ce-id", &id)
            .header("ce-source", format!("urn:qiang:{}", self.history))
            .header("ce-type", format!("qiang.{}", flow.type_name))
            .header("ce-time", &flow.at)
            .body(Full::new(Bytes::from(flow.line.clone())))
            .map_err(|error| Failure::Usage(format!("cannot post to {}: {error}", self.url)))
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
