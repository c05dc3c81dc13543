//! The periodic checks of a connection: timeouts, shutdown and revoked tokens.
//!
//! Invariant: as on a Redis server, a Redis client may stay idle between commands indefinitely. It
//! times out if it stalls within a command, does not authenticate when required, or stops reading.
//! If its token is revoked, or the node becomes cut off from the leader, the started commands get
//! their replies, and the connection closes.

use std::time::{Duration, Instant};

use super::{Connection, ConnectionState};
use crate::service::RedisNode;
use crate::serving::Phase;
use crate::serving::connection::idle::ConnectionEnd;
use crate::serving::connection::linger::LINGER_IDLE;

/// How long an incomplete HTTP request may stay on the fast path. Then hyper takes over.
const PARTIAL_REQUEST_TIMEOUT: Duration = Duration::from_millis(200);

impl Connection<'_> {
    /// Whether the connection needs [`Connection::check_timeouts`] even if it has no further
    /// activity. All connections are checked anyway after a token reload, after a change of the
    /// Redis master, when the node becomes cut off, and at shutdown.
    pub(in crate::fast_path) fn needs_checks(&self) -> bool {
        self.state != ConnectionState::Pipelining
            || !self.is_idle()
            || self.partial_since.is_some()
            || self.redis.as_ref().is_some_and(|redis| redis.needs_checks(self.context))
    }

    /// Checks for timeouts, shutdown and published messages. Returns whether the connection now
    /// needs processing.
    pub(in crate::fast_path) fn check_timeouts(
        &mut self,
        now: Instant,
        master: Option<&RedisNode>,
        cut_off_at: Option<Instant>,
    ) -> bool {
        let previous_state = self.state;

        // An incomplete request must not time out while this node has paused reading.
        if !self.can_read_requests() {
            self.partial_since = None;
        }

        let has_elapsed = |since: Option<Instant>, time| {
            since.is_some_and(|since| now.saturating_duration_since(since) > time)
        };

        if let Some(redis) = &self.redis {
            let unauthenticated_since = redis.unauthenticated_since(self.context);
            let stalled_since =
                [self.partial_since, self.socket.write_blocked_since(), unauthenticated_since]
                    .into_iter()
                    .flatten()
                    .min();

            let is_stopping =
                *self.context.phase.borrow() > Phase::Serving && self.partial_since.is_none();
            let is_busy = redis.is_busy();
            let must_move = cut_off_at.is_some_and(|at| redis.opened_at() < at);
            let must_close = is_stopping || must_move || redis.is_revoked(self.context);

            self.state = match self.state {
                ConnectionState::Lingering { until } if now > until => ConnectionState::Broken,
                _ if has_elapsed(stalled_since, self.context.settings.header_timeout) => {
                    ConnectionState::Broken
                }
                ConnectionState::Pipelining if must_close && self.is_idle() => {
                    self.end_output(now + LINGER_IDLE)
                }
                ConnectionState::Pipelining | ConnectionState::OtherRequest
                    if must_close && !is_busy =>
                {
                    ConnectionState::Closing
                }
                state => state,
            };
        } else {
            self.state = match self.client.tracker.wake_reason() {
                Some(ConnectionEnd::TimedOut) => ConnectionState::Broken,
                Some(_) => ConnectionState::OtherRequest,
                None if has_elapsed(self.partial_since, PARTIAL_REQUEST_TIMEOUT) => {
                    ConnectionState::OtherRequest
                }
                None => self.state,
            };
        }

        // Send a Redis subscriber the messages that were published for it.
        let written = self.socket.output().len();
        if let Some((redis, master)) = self.redis.as_mut().zip(master)
            && self.state == ConnectionState::Pipelining
        {
            redis.write_messages(master, self.socket.output());
        }
        let has_messages = self.socket.output().len() > written;

        self.pipeline.check_timeouts(now) || self.state != previous_state || has_messages
    }
}
