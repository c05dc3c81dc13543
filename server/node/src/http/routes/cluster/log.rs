//! `GET /v1/cluster/log`: the committed log after a position, as one segment of an archive.
//!
//! Invariant: a segment starts exactly after the requested position. If it cannot, the response is
//! an error.

use qiang_api::Problem;
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::request::query::{Query, parse_number};
use qiang_raft::backup::LogPosition;

use crate::http::routes::flows::problem_of;
use crate::serving::ServerContext;

/// The highest log index that a cursor can hold.
const INDEX_MAX: u64 = Cursor(u64::MAX).index();

/// Reads the next segment.
pub(super) async fn read(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let mut query = Query::parse(query)?;
    let missing = |name| Problem::invalid(name, "is missing");
    let history = query.take("history").ok_or_else(|| missing("history"))?;
    let index = query.take("after_index").ok_or_else(|| missing("after_index"))?;
    let index = parse_number("after_index", &index, 0, INDEX_MAX)?;
    let config_version = query.take_number("after_config_version", 0, u64::MAX, 0)?;
    query.finish()?;

    let after = LogPosition { index, config_version };
    let segment = context.service.node().read_segment(&history, after).await.map_err(problem_of)?;

    // Encoding takes milliseconds, which would delay the other connections of this thread.
    let encoded = tokio::task::spawn_blocking(move || segment.encode())
        .await
        .map_err(|error| Problem::internal(error.to_string()))?;
    Ok(Reply::new(200, Media::Bytes, encoded))
}
