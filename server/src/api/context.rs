//! The state that all protocols share, and the phases of a graceful shutdown.

use std::sync::Arc;
use std::time::Duration;

use hyper::header::HeaderValue;
use tokio::sync::{Semaphore, watch};

use super::connection::idle::Connections;
use super::connection::workers::Workers;
use super::event_feed::EventFeed;
use crate::auth::Auth;
use crate::metrics::Metrics;
use crate::service::{AdmissionControl, Service};
use crate::settings::node_config::HttpSection;
use crate::timeline::Timeline;

/// The bounds of the public interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerLimits {
    /// Connections served at a time; further ones are closed at once.
    pub connections_max: usize,
    /// How long a client may take to send a request's head.
    pub header_timeout: Duration,
    /// How long a client may take to send a request's body.
    pub body_timeout: Duration,
    /// How long requests in flight are given when the node stops.
    pub drain_timeout: Duration,
}

impl ServerLimits {
    /// How many connections there is place for.
    pub(crate) fn connection_limit(&self) -> usize {
        self.connections_max.min(Semaphore::MAX_PERMITS)
    }
}

impl From<&HttpSection> for ServerLimits {
    fn from(section: &HttpSection) -> Self {
        ServerLimits {
            connections_max: section.connections_max,
            header_timeout: Duration::from_millis(section.header_timeout_ms),
            body_timeout: Duration::from_millis(section.request_timeout_ms),
            drain_timeout: Duration::from_millis(section.drain_timeout_ms),
        }
    }
}

/// How far the end of this interface has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Serving,
    /// No new connections; what is in flight is finished.
    Draining,
    /// What is still in flight is given up.
    Closing,
}

/// What every request needs.
pub(crate) struct ServerContext {
    pub(crate) service: Service,
    pub(crate) timeline: &'static Timeline,
    pub(crate) metrics: Metrics,
    pub(crate) admission: AdmissionControl,
    pub(crate) settings: ServerLimits,
    pub(crate) auth: Arc<Auth>,
    pub(crate) connections: Connections,
    /// One permit for each further connection.
    pub(crate) connection_permits: Arc<Semaphore>,
    /// The threads that serve connections.
    pub(crate) workers: Workers,
    /// What there is to tell of promotions. Receivers are listeners.
    pub(crate) event_feed: watch::Sender<EventFeed>,
    pub(crate) phase: watch::Receiver<Phase>,
}

impl ServerContext {
    /// Creates the context, and the sender that advances its shutdown [`Phase`].
    pub(crate) fn new(
        service: Service,
        timeline: &'static Timeline,
        settings: ServerLimits,
        auth: Arc<Auth>,
        workers: Workers,
    ) -> (Arc<Self>, watch::Sender<Phase>) {
        let admission = AdmissionControl::default();
        let phase = watch::Sender::new(Phase::Serving);
        let connection_permits = Arc::new(Semaphore::new(settings.connection_limit()));
        let metrics = Metrics::new(
            service.clone(),
            timeline,
            admission.clone(),
            connection_permits.clone(),
        );
        // No other process has the same number and began at the same moment.
        let origin = format!("{}-{}", service.node().node_id(), service.now().0);
        let context = Arc::new(ServerContext {
            service,
            timeline,
            metrics,
            admission,
            settings,
            auth,
            connections: Connections::new(settings.header_timeout),
            connection_permits,
            workers,
            event_feed: watch::Sender::new(EventFeed::new(origin)),
            phase: phase.subscribe(),
        });
        (context, phase)
    }

    /// Connections that are open now.
    pub(crate) fn open_connections(&self) -> usize {
        let free = self.connection_permits.available_permits();
        self.settings.connection_limit().saturating_sub(free)
    }

    /// Where another node leads: its HTTP address, for callers who want the shortest way.
    pub(crate) fn leader_elsewhere(&self) -> Option<HeaderValue> {
        let address = self.service.node().leader_elsewhere()?;
        HeaderValue::try_from(address).ok()
    }
}

/// Ends when `phase` is past the given one.
pub(crate) async fn wait_past_phase(phase: &mut watch::Receiver<Phase>, than: Phase) {
    // The sender is dropped after the last phase.
    let _ = phase.wait_for(|now| *now > than).await;
}
