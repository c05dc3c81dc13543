//! Reads request bodies.
//!
//! Invariant: at most [`BODY_BYTES_MAX`] bytes of a body are in memory, and reading ends at the
//! timeout.

use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures::poll;
use http_body_util::BodyExt;
use hyper::body::{Body, Bytes, Incoming};
use qiang_api::Problem;
use qiang_api::limits::BODY_BYTES_MAX;
use tokio::time::timeout;

/// How many bytes of a rejected body are still read and discarded. Closing while the client is
/// sending would reset the connection, and the client could lose the response.
const DISCARD_BYTES_MAX: usize = 16 << 20;

/// How long a rejected body is still read.
const DISCARD_TIME: Duration = Duration::from_secs(1);

/// Reads the complete body.
///
/// # Errors
/// 400 `body_too_large` if the declared length or the bytes received exceed the limit; 408 on
/// timeout; 400 if the connection fails.
pub(crate) async fn read_body(mut body: Incoming, within: Duration) -> Result<Bytes, Problem> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }

    let declared = body.size_hint().lower();
    if declared > BODY_BYTES_MAX as u64 {
        return Err(refuse(body));
    }

    let collected = {
        let mut collecting = pin!(collect(&mut body));
        // Most bodies arrive together with the headers and need no timer.
        match poll!(collecting.as_mut()) {
            Poll::Ready(collected) => Ok(collected),
            Poll::Pending => timeout(within, collecting).await,
        }
    };

    match collected {
        Ok(Ok(Some(bytes))) => Ok(bytes),
        Ok(Ok(None)) => Err(refuse(body)),
        Ok(Err(error)) => {
            let detail = format!("cannot read the request body: {error}");
            Err(Problem::invalid("", &detail))
        }
        Err(_) => Err(Problem::body_too_slow()),
    }
}

/// Collects the body. Returns `None` if it exceeds the size limit.
async fn collect(body: &mut Incoming) -> Result<Option<Bytes>, hyper::Error> {
    let mut first = Bytes::new();
    let mut whole: Vec<u8> = Vec::new();
    // Reserve the declared length, but never more than the limit.
    let expected =
        usize::try_from(body.size_hint().lower()).map_or(0, |bytes| bytes.min(BODY_BYTES_MAX));

    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else {
            continue;
        };
        if first.len().max(whole.len()) + data.len() > BODY_BYTES_MAX {
            return Ok(None);
        }

        // Most bodies arrive in one frame, which needs no copy.
        if first.is_empty() && whole.is_empty() {
            first = data;
            continue;
        }

        if whole.is_empty() {
            whole.reserve(expected);
            whole.extend_from_slice(&first);
        }
        whole.extend_from_slice(&data);
    }

    if whole.is_empty() { Ok(Some(first)) } else { Ok(Some(whole.into())) }
}

/// Discards the rest of the body and returns `body_too_large`.
fn refuse(body: Incoming) -> Problem {
    discard(body);
    Problem::body_too_large(BODY_BYTES_MAX)
}

/// Reads and discards an unwanted body for a limited time, while the response is sent.
pub(crate) fn discard(mut body: Incoming) {
    if body.is_end_stream() {
        return;
    }

    tokio::spawn(async move {
        let until = Instant::now() + DISCARD_TIME;
        let mut discarded = 0;
        while discarded < DISCARD_BYTES_MAX {
            let time_left = until.saturating_duration_since(Instant::now());
            let Ok(Some(Ok(frame))) = timeout(time_left, body.frame()).await else {
                return;
            };
            discarded += frame.data_ref().map_or(0, Bytes::len);
        }
    });
}
