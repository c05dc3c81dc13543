//! A node's fast path without its sockets and parsers. One event loop serves all connections of a
//! process with the product's [`Pipeline`] and [`Submission`].
//!
//! Invariant: like the real loop, an iteration reads all connections, submits their commands
//! together, and then sends the completed responses.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use qiang_engine::command::{CommandResult, Grab, Granted, OrderChange};
use qiang_engine::order::Order;
use qiang_engine::{Answer, Command, Refusal};
use qiang_node::sale::{Failure, Pipeline, Sale, SaleList, Submission, SubmissionResults};
use qiang_raft::runtime::{Random, spawn};
use rand::RngExt;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::environment::machine::Process;

/// The longest interval between timeout checks.
const TICK: Duration = Duration::from_millis(50);

/// One in this many requests takes the path of those that the fast path leaves to hyper.
const BY_HYPER_ONE_IN: u32 = 8;

type Responder = oneshot::Sender<CommandResult>;

enum Message {
    Request(usize, Box<Command>, Responder),
    Results(Box<SubmissionResults>),
    Closed(usize),
}

/// A handle to the event loop of a process.
#[derive(Clone)]
pub struct FastPath {
    inbox: mpsc::UnboundedSender<Message>,
    connections_opened: Arc<AtomicUsize>,
}

impl FastPath {
    /// Starts the event loop, as a task of the current process.
    pub fn start(sale: Arc<Sale>) -> Self {
        let (inbox, messages) = mpsc::unbounded_channel();
        spawn(run(sale, inbox.clone(), messages));
        FastPath { inbox, connections_opened: Arc::default() }
    }

    pub fn connect(&self) -> Connection {
        Connection {
            inbox: self.inbox.clone(),
            number: self.connections_opened.fetch_add(1, Ordering::Relaxed),
        }
    }
}

/// The client's end of a connection. Dropping it closes the connection.
pub struct Connection {
    inbox: mpsc::UnboundedSender<Message>,
    number: usize,
}

impl Connection {
    /// Sends a request at once. The future only waits for the response. If the process dies, the
    /// outcome is unknown.
    pub fn send(&self, command: Command) -> impl Future<Output = CommandResult> + use<> {
        let (responder, response) = oneshot::channel();
        let request = Message::Request(self.number, Box::new(command), responder);
        let _ = self.inbox.send(request);
        async { response.await.unwrap_or(Err(Refusal::OutcomeUnknown)) }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let _ = self.inbox.send(Message::Closed(self.number));
    }
}

impl Process {
    /// Sends one sale request on a connection of its own.
    pub async fn send(self, command: Command) -> CommandResult {
        if Random.random_range(0..BY_HYPER_ONE_IN) == 0 {
            return self.send_list(SaleList::Single, vec![command]).await.remove(0);
        }
        let connection = self.fast_path.connect();
        connection.send(command).await
    }

    /// Sends requests as one batch or transaction.
    pub async fn send_list(self, list: SaleList, commands: Vec<Command>) -> Vec<CommandResult> {
        let executed = self.sale.execute(list, commands.into()).await;
        executed.results.into_vec()
    }

    /// Sends grabs as one pipeline, batch or transaction.
    pub async fn grab_all(self, grabs: Vec<Grab>) -> Vec<Result<Granted, Refusal>> {
        let commands = grabs.into_iter().map(Command::Grab);
        let results = if Random.random_range(0..2) == 0 {
            let connection = self.fast_path.connect();
            join_all(commands.map(|command| connection.send(command))).await
        } else {
            let list = [SaleList::Mixed, SaleList::Transaction][Random.random_range(0..2)];
            self.send_list(list, commands.collect()).await
        };
        results.into_iter().map(as_granted).collect()
    }

    pub async fn grab(self, grab: Grab) -> Result<Granted, Refusal> {
        as_granted(self.send(Command::Grab(grab)).await)
    }

    pub async fn change_order(self, change: OrderChange) -> Result<Order, Refusal> {
        let command = Command::ChangeOrder(Box::new(change));
        self.order(command.audited(Some("support"))).await
    }

    /// Sends a request whose result is an order.
    pub async fn order(self, command: Command) -> Result<Order, Refusal> {
        match self.send(command).await? {
            Answer::Order(order) => Ok(*order),
            other => panic!("a request about an order got {other:?}"),
        }
    }
}

fn as_granted(result: CommandResult) -> Result<Granted, Refusal> {
    match result? {
        Answer::Granted(granted) => Ok(granted),
        other => panic!("a grab that does not wait got {other:?}"),
    }
}

/// The node's end of a connection.
struct Accepted<'a> {
    /// The requests that have arrived but have not started.
    input: VecDeque<Command>,
    /// The responders of all requests without a response, in request order.
    responders: VecDeque<Responder>,
    pipeline: Pipeline<'a, ()>,
}

async fn run(
    sale: Arc<Sale>,
    inbox: mpsc::UnboundedSender<Message>,
    mut messages: mpsc::UnboundedReceiver<Message>,
) {
    let now = || Instant::now().into_std();
    let mut submission = Submission::new(&sale, now());
    let mut connections: BTreeMap<usize, Accepted<'_>> = BTreeMap::new();

    loop {
        let first = if connections.is_empty() {
            messages.recv().await
        } else if connections.values().any(Accepted::can_read) {
            None
        } else {
            timeout(TICK, messages.recv()).await.ok().flatten()
        };

        let others = std::iter::from_fn(|| messages.try_recv().ok());
        for message in first.into_iter().chain(others) {
            receive(&sale, &mut connections, message);
        }

        submission.begin(now());
        for connection in connections.values_mut() {
            connection.read_requests(&mut submission);
        }
        let inbox = inbox.clone();
        submission.submit(move |results| drop(inbox.send(Message::Results(Box::new(results)))));

        for connection in connections.values_mut() {
            connection.pipeline.check_timeouts(now());
            connection.write_responses();
        }
    }
}

fn receive<'a>(sale: &'a Sale, connections: &mut BTreeMap<usize, Accepted<'a>>, message: Message) {
    match message {
        Message::Request(number, command, responder) => {
            let connection = connections.entry(number).or_insert_with(|| Accepted {
                input: VecDeque::new(),
                responders: VecDeque::new(),
                pipeline: Pipeline::new(sale, number),
            });
            connection.input.push_back(*command);
            connection.responders.push_back(responder);
        }
        Message::Results(results) => {
            for (reply_to, result) in results {
                if let Some(connection) = connections.get_mut(&reply_to.connection) {
                    connection.pipeline.on_result(reply_to.sequence, result);
                }
            }
        }
        Message::Closed(number) => drop(connections.remove(&number)),
    }
}

impl<'a> Accepted<'a> {
    fn can_read(&self) -> bool {
        !self.input.is_empty() && self.pipeline.has_room()
    }

    fn read_requests(&mut self, submission: &mut Submission<'a>) {
        while self.can_read() {
            let command = self.input[0].clone();
            if self.pipeline.start(Ok(command), (), submission) {
                self.input.pop_front();
            }
        }
        self.pipeline.end_submission();
    }

    /// As on a socket, only their order ties the responses to the requests.
    fn write_responses(&mut self) {
        while let Some(request) = self.pipeline.take_completed() {
            let responder = self.responders.pop_front();
            let responder = responder.expect("every response has a request");
            // The client may have timed out.
            let _ = responder.send(request.outcome.map_err(|failure| match failure {
                Failure::Refused(refusal) => refusal,
                Failure::NotAdmitted => Refusal::Overloaded,
                Failure::Problem(problem) => panic!("a valid request got {problem:?}"),
            }));
        }
    }
}
