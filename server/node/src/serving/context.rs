//! The state that all protocols share, and the phases of a graceful shutdown.

use std::sync::Arc;
use std::time::Duration;

use hyper::header::HeaderValue;
use tokio::sync::{Semaphore, watch};

use super::connection::idle::Connections;
use super::connection::workers::Workers;
use super::event_feed::EventFeed;
use crate::access_log::request_trace::RequestTrace;
use crate::access_log::{AccessLog, LoggedOrders, ResponseCode};
use crate::auth::Auth;
use crate::metrics::{Latency, Metrics};
use crate::sale::Sale;
use crate::service::Service;
use crate::settings::node_config::HttpSection;
use crate::timeline::Timeline;

/// Limits and timeouts of the client interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerLimits {
    /// Maximum number of open connections. Further connections are closed immediately.
    pub connections_max: usize,
    /// How long a client may take to send the request headers.
    pub header_timeout: Duration,
    /// How long a client may take to send a request's body.
    pub body_timeout: Duration,
    /// How long in-flight requests may take to finish during shutdown.
    pub drain_timeout: Duration,
}

impl ServerLimits {
    /// The connection limit, capped at the capacity of a semaphore.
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

/// The phase of a graceful shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Serving,
    /// New connections are refused, and in-flight requests finish.
    Draining,
    /// Requests still in flight are abandoned.
    Closing,
}

/// The state shared by all request handlers.
pub(crate) struct ServerContext {
    pub(crate) service: Service,
    pub(crate) sale: Arc<Sale>,
    pub(crate) timeline: &'static Timeline,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) settings: ServerLimits,
    pub(crate) auth: Arc<Auth>,
    pub(crate) access_log: Option<AccessLog>,
    pub(crate) connections: Connections,
    /// One permit for each connection that may still be opened.
    pub(crate) connection_permits: Arc<Semaphore>,
    /// The threads that serve connections.
    pub(crate) workers: Workers,
    /// Promotion state changes. Each receiver is a subscriber.
    pub(crate) event_feed: watch::Sender<EventFeed>,
    /// The availability of all open promotions. Each receiver is a subscriber to all of them.
    pub(crate) availability_feed: watch::Sender<EventFeed>,
    pub(crate) phase: watch::Receiver<Phase>,
    /// The node belongs to `qiang demo`.
    pub(crate) is_demo: bool,
}

impl ServerContext {
    /// Creates the context, and the sender that advances its shutdown [`Phase`].
    pub(crate) fn new(
        service: Service,
        timeline: &'static Timeline,
        settings: ServerLimits,
        auth: Arc<Auth>,
        access_log: Option<AccessLog>,
        workers: Workers,
        is_demo: bool,
    ) -> (Arc<Self>, watch::Sender<Phase>) {
        let phase = watch::Sender::new(Phase::Serving);
        let connection_permits = Arc::new(Semaphore::new(settings.connection_limit()));
        let sale = Arc::new(Sale::new(service.clone()).observed(timeline, access_log.clone()));

        let permits = connection_permits.clone();
        let scraped_sale = sale.clone();
        let in_flight = Box::new(move || scraped_sale.grabs_in_flight());
        let metrics = Metrics::new(service.clone(), timeline, permits, &sale.metrics, in_flight);

        // The node id and the start time identify this process.
        let origin = format!("{}-{}", service.node().node_id(), service.now().0);
        let context = Arc::new(ServerContext {
            service,
            sale,
            timeline,
            metrics: Arc::new(metrics),
            settings,
            auth,
            access_log,
            connections: Connections::new(settings.header_timeout),
            connection_permits,
            workers,
            availability_feed: watch::Sender::new(EventFeed::new(origin.clone())),
            event_feed: watch::Sender::new(EventFeed::new(origin)),
            phase: phase.subscribe(),
            is_demo,
        });
        (context, phase)
    }

    /// Counts a completed request of either protocol, and passes it to the access log.
    #[inline]
    pub(crate) fn record_request(
        &self,
        trace: Option<&RequestTrace>,
        route: &'static str,
        response: ResponseCode,
        took: Latency,
        orders: impl FnOnce(&RequestTrace, &AccessLog) -> LoggedOrders,
    ) {
        self.metrics.on_request(route, response.0, response.1, took);
        if let (Some(trace), Some(log)) = (trace, &self.access_log) {
            log.record(trace, route, response, took, || orders(trace, log));
        }
    }

    /// The number of open connections.
    pub(crate) fn open_connections(&self) -> usize {
        let free = self.connection_permits.available_permits();
        self.settings.connection_limit().saturating_sub(free)
    }

    /// The leader's HTTP address if another node leads, so that clients can contact it directly.
    pub(crate) fn leader_elsewhere(&self) -> Option<HeaderValue> {
        let address = self.service.node().leader_elsewhere()?;
        HeaderValue::try_from(address).ok()
    }
}

/// Waits until `phase` is later than `than`.
pub(crate) async fn wait_past_phase(phase: &mut watch::Receiver<Phase>, than: Phase) {
    // The sender is dropped after the last phase.
    let _ = phase.wait_for(|now| *now > than).await;
}
