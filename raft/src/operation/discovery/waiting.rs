//! A node without data. It surveys its peers until it is admitted to their cluster, or has founded
//! one with them.
//!
//! Invariant: once this process has received a greeting from a node with data, it takes part in no
//! founding.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use qiang_engine::codec;
use qiang_storage::{FoundingFile, Identity, new_node_id, node_number};
use serde::de::DeserializeOwned;
use tokio::net::TcpListener;
use tokio::time::sleep;

use super::acceptor::Acceptor;
use super::admission_request::request_admission;
use super::founding::{Electorate, Founding};
use super::messages::{DiscoveryRequest, Greeting, NodeCandidate, Standing};
use super::survey::Survey;
use super::transport::{CALL_TIMEOUT, DiscoveryTransport, response_body};
use crate::base::options::{Environment, NodeOptions, StartError};
use crate::base::peer::rpc::MessageKind;
use crate::base::peer::{Handler, Incoming, Responder, Stream, Tls, accept_peers, serve};
use crate::base::runtime::{blocking, random_below};

/// The shortest pause between two surveys. A random pause of up to the same length is added.
const SURVEY_PAUSE: Duration = Duration::from_millis(200);

/// At first, only the node with the lowest token proposes a founding. But that node may be unable
/// to reach a quorum. So any other node proposes too, once this many of its surveys have found a
/// quorum.
const DEFERRED_SURVEYS: u32 = 10;

/// A node that has no cluster yet. Clones share it.
#[derive(Clone)]
pub struct WaitingNode(Arc<WaitingState>);

struct WaitingState {
    candidate: NodeCandidate,
    peers: Vec<String>,
    transport: DiscoveryTransport,
    tls: Option<Tls>,
    /// Locked only in blocking tasks, because it is held during a write to disk.
    acceptor: Mutex<Acceptor>,
    knowledge: Mutex<Knowledge>,
}

/// What this process has learned so far.
#[derive(Default)]
struct Knowledge {
    /// Whether a survey has completed. Until then, this node may not know of a reachable cluster.
    has_surveyed: bool,
    /// The first cluster that an authenticated message has revealed.
    cluster_id: Option<String>,
    /// A cluster that the latest survey saw at a listed address, even without authentication.
    visible_cluster_id: Option<String>,
    /// The chosen founding, if this node has proposed it or is one of its voters.
    chosen: Option<Founding>,
    /// Why it is still waiting.
    status: String,
}

impl Knowledge {
    /// The cluster that rules out a founding, if any.
    fn seen_cluster(&self) -> Option<String> {
        self.cluster_id.as_ref().or(self.visible_cluster_id.as_ref()).cloned()
    }
}

impl WaitingNode {
    /// Locks the data directory, which must hold no node. `number` is the configured node number,
    /// if any. The name in `options` is empty if none is configured.
    pub async fn open(
        options: &NodeOptions,
        number: Option<u64>,
        environment: &Environment,
    ) -> Result<Self, StartError> {
        if let Some(number) = number.filter(|number| new_node_id(*number, 0).is_none()) {
            return Err(StartError::NumberTooGreat(number));
        }

        let dir = options.data_dir.clone();
        let loaded = blocking(move || Acceptor::load(FoundingFile::acquire(&dir)?)).await;
        let doing = "read the data directory";
        let acceptor = loaded.map_err(|source| StartError::System { doing, source })??;

        let chosen = acceptor.state().chosen.clone();
        Ok(WaitingNode(Arc::new(WaitingState {
            candidate: NodeCandidate {
                token: acceptor.token(),
                number,
                info: options.info.clone(),
                expect: options.discovery.expect,
                protocol: *options.protocols.end(),
            },
            peers: options.discovery.peers.clone(),
            transport: DiscoveryTransport::new(options, environment.dial.clone()),
            tls: environment.tls.clone(),
            acceptor: Mutex::new(acceptor),
            knowledge: Mutex::new(Knowledge {
                has_surveyed: false,
                visible_cluster_id: None,
                cluster_id: chosen.as_ref().map(|chosen| chosen.cluster_id.clone()),
                chosen,
                status: "it is looking for its peers".to_owned(),
            }),
        })))
    }

    /// Waits until this node has a cluster, and unlocks the data directory. Returns the identity
    /// with which to start the node.
    pub async fn wait(&self) -> Identity {
        let mut deferred = 0;
        let identity = loop {
            let survey = Survey::take(&self.0.transport, &self.0.peers).await;
            match self.advance(&survey, &mut deferred).await {
                Ok(identity) => break identity,
                Err(why) => self.set_status(why),
            }
            sleep(SURVEY_PAUSE + random_below(SURVEY_PAUSE)).await;
        };

        let closed = self.with_acceptor(|acceptor| {
            acceptor.close();
            Ok(())
        });
        // This fails only if the runtime is shutting down.
        let _ = closed.await;

        let cluster = &identity.cluster_id;
        let node = node_number(identity.node_id);
        tracing::info!(cluster, node, "this node has found its cluster");
        identity
    }

    /// Why the node is still waiting.
    pub fn status(&self) -> String {
        self.knowledge().status.clone()
    }

    /// Serves the peers that connect to `listener`, until the future is dropped.
    pub async fn serve_peers(&self, listener: TcpListener) {
        let node = self.clone();
        accept_peers(listener, self.0.tls.clone(), move |stream| node.serve_peer(stream)).await;
    }

    /// Serves one peer connection until it ends.
    pub fn serve_peer(&self, stream: Box<dyn Stream>) -> impl Future<Output = ()> + Send + use<> {
        let credentials = self.0.transport.credentials().clone();
        serve(stream, credentials, Arc::new(self.clone()))
    }

    /// Tries to found or join a cluster, based on one survey. The error says what the node is still
    /// waiting for.
    async fn advance(&self, survey: &Survey, deferred: &mut u32) -> Result<Identity, String> {
        self.learn_from(survey);
        self.knowledge().has_surveyed = true;

        let has_seen_cluster = self.knowledge().seen_cluster().is_some();
        if !has_seen_cluster {
            let founding = self.found(survey, deferred).await?;
            let mut knowledge = self.knowledge();
            knowledge.cluster_id = Some(founding.cluster_id.clone());
            knowledge.chosen = Some(founding);
        }

        let chosen = self.knowledge().chosen.clone();
        if let Some(founding) = chosen
            && let Some(identity) = founding.identity_of(self.token())
        {
            self.with_acceptor(|acceptor| acceptor.record_chosen(founding)).await?;
            return Ok(identity);
        }

        let seen_cluster_id = self.knowledge().seen_cluster().unwrap_or_default();
        request_admission(&self.0.transport, &self.0.candidate, survey, &seen_cluster_id).await
    }

    fn learn_from(&self, survey: &Survey) {
        let mut knowledge = self.knowledge();
        for contact in survey.contacts.values() {
            let Ok(greeting) = &contact.greeting else {
                continue;
            };

            let chosen = greeting.chosen.as_ref();
            let cluster_id = chosen.map(|chosen| chosen.cluster_id.as_str());
            if let Some(cluster_id) = contact.cluster_id().or(cluster_id) {
                knowledge.cluster_id.get_or_insert_with(|| cluster_id.to_owned());
            }

            // Keep the founding only if this node is one of its voters. A node repeats a kept
            // founding in its greetings. If non-voters did that, the founding could still spread
            // after all nodes with data are gone.
            if chosen.is_some_and(|chosen| chosen.identity_of(self.token()).is_some()) {
                knowledge.chosen = chosen.cloned();
            }
        }

        // A listed node with data prevents a founding even if it sent no valid greeting. It may run
        // an older version, or have another secret.
        let visible = survey.listed_contacts().find_map(|(_, contact)| contact.cluster_id());
        knowledge.visible_cluster_id = visible.map(str::to_owned);
    }

    /// Proposes a founding, if a quorum has met.
    async fn found(&self, survey: &Survey, deferred: &mut u32) -> Result<Founding, String> {
        let failures = survey.describe_failures();
        if self.0.candidate.expect == 0 {
            return Err(format!(
                "no peer has a cluster, and this node founds none without --expect{failures}"
            ));
        }

        let electorate = Electorate::new(survey, &self.greeting().await?.standing);
        electorate.check_complete().map_err(|why| why + &failures)?;

        if !electorate.is_first(self.token()) && *deferred < DEFERRED_SURVEYS {
            *deferred += 1;
            return Err("the expected nodes have met, and are founding a cluster".to_owned());
        }

        *deferred = 0;
        electorate.propose(self).await.map_err(|why| format!("cannot found a cluster: {why}"))
    }

    pub(super) fn token(&self) -> u64 {
        self.0.candidate.token
    }

    /// Sends a request to an empty node, which may be this one.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        to: &NodeCandidate,
        request: DiscoveryRequest,
    ) -> Result<T, String> {
        if to.token == self.token() {
            let response = codec::decode::<Result<T, String>>(&self.execute(request).await);
            return response.map_err(|error| error.to_string())?;
        }

        let address = &to.info.peer_address;
        self.0.transport.call(address, &request, CALL_TIMEOUT).await
    }

    async fn execute(&self, request: DiscoveryRequest) -> Vec<u8> {
        let has_surveyed = self.knowledge().has_surveyed;
        let has_seen_cluster = self.knowledge().seen_cluster().is_some();

        match request {
            DiscoveryRequest::Hello { .. } => response_body(&self.greeting().await),
            DiscoveryRequest::Admit(_) | DiscoveryRequest::Meet(_) => refusal("it has no cluster"),
            _ if !has_surveyed => refusal("it is still looking for its peers"),
            _ if has_seen_cluster => refusal("it has seen a cluster, and founds no other"),
            DiscoveryRequest::Prepare { to, ballot } => response_body(
                &self.with_acceptor(move |acceptor| acceptor.prepare(to, ballot)).await,
            ),
            DiscoveryRequest::Accept { to, ballot, founding } => response_body(
                &self.with_acceptor(move |acceptor| acceptor.accept(to, ballot, founding)).await,
            ),
        }
    }

    async fn greeting(&self) -> Result<Greeting, String> {
        let promised = self.with_acceptor(|acceptor| Ok(acceptor.state().promised)).await?;
        let candidate = self.0.candidate.clone();
        Ok(Greeting {
            address: self.0.transport.address.clone(),
            standing: Standing::Waiting { candidate, promised },
            chosen: self.knowledge().chosen.clone(),
            addresses: self.0.transport.callers(),
        })
    }

    async fn with_acceptor<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Acceptor) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let state = self.0.clone();
        let work = move || work(&mut state.acceptor.lock().unwrap_or_else(PoisonError::into_inner));
        blocking(work).await.map_err(|error| error.to_string())?
    }

    fn knowledge(&self) -> MutexGuard<'_, Knowledge> {
        self.0.knowledge.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_status(&self, status: String) {
        let mut knowledge = self.knowledge();
        if knowledge.status != status {
            tracing::info!("this node has no cluster yet: {status}");
            knowledge.status = status;
        }
    }
}

impl Handler for WaitingNode {
    fn handle(&self, _: Incoming, kind: u8, payload: Bytes, to: Responder) {
        if kind != MessageKind::Discover as u8 {
            return to.close();
        }
        let node = self.clone();
        to.respond_with(async move {
            let execute = |request| node.execute(request);
            node.0.transport.respond(&payload, execute).await
        });
    }
}

fn refusal(why: &str) -> Vec<u8> {
    response_body::<()>(&Err(why.to_owned()))
}
