//! A sink's Prometheus metrics.

use std::net::SocketAddr;
use std::sync::Arc;

use super::progress::SinkProgress;
use crate::program::{Failure, serve_metrics};

/// Serves `GET /metrics` at `address` until the process exits.
pub(super) async fn serve(address: SocketAddr, progress: Arc<SinkProgress>) -> Result<(), Failure> {
    serve_metrics(address, move || page(&progress)).await
}

fn page(progress: &SinkProgress) -> String {
    let flows = progress.flows();
    let lag = progress.lag();
    let lag_flows = lag.flows;
    let lag_seconds = lag.seconds;
    let stalled = progress.stalled_since().elapsed().as_secs_f64();
    let dead_letters = progress.dead_letters();

    format!(
        "# HELP qiang_sink_flows Flows delivered since the start.\n\
         # TYPE qiang_sink_flows counter\n\
         qiang_sink_flows_total {flows}\n\
         # HELP qiang_sink_lag_flows Flows that are not delivered yet.\n\
         # TYPE qiang_sink_lag_flows gauge\n\
         qiang_sink_lag_flows {lag_flows}\n\
         # HELP qiang_sink_lag_seconds Age of the oldest flow that is not delivered yet.\n\
         # TYPE qiang_sink_lag_seconds gauge\n\
         qiang_sink_lag_seconds {lag_seconds:.3}\n\
         # HELP qiang_sink_stalled_seconds Time since the sink last delivered a flow or found none waiting.\n\
         # TYPE qiang_sink_stalled_seconds gauge\n\
         qiang_sink_stalled_seconds {stalled:.3}\n\
         # HELP qiang_sink_dead_letters Flows written to the dead-letter file since the start.\n\
         # TYPE qiang_sink_dead_letters counter\n\
         qiang_sink_dead_letters_total {dead_letters}\n\
         # EOF\n"
    )
}
