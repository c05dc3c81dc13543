//! Reads the requests of a connection, and starts them.
//!
//! Invariant: a read of availability or a batch starts only when all earlier requests have their
//! responses. No request starts while a batch is running.

use super::{Connection, ConnectionState};
use crate::fast_path::batch::RunningBatch;
use crate::fast_path::http::{self, HeaderCache};
use crate::fast_path::parsed::Parsed;
use crate::sale::Submission;
use crate::serving::Phase;
use crate::serving::connection::linger::LINGER_AFTER_INPUT;

impl<'a> Connection<'a> {
    /// Reads available input and adds its commands to `submission`.
    pub(in crate::fast_path) fn read_requests(
        &mut self,
        submission: &mut Submission<'a>,
        headers: &mut HeaderCache,
        buffer: &mut [u8],
    ) {
        if matches!(self.state, ConnectionState::Lingering { .. }) {
            // During shutdown, each new input extends the linger time. The drain timeout limits the
            // total.
            if self.receive(buffer).is_some() && *self.context.phase.borrow() > Phase::Serving {
                let until = submission.started_at + LINGER_AFTER_INPUT;
                self.state = ConnectionState::Lingering { until };
            }
            return;
        }

        self.poll_batch(headers, self.read_buffer.is_empty());

        let mut read_buffer = std::mem::take(&mut self.read_buffer);
        // The buffer may hold requests from before reading was paused. Parse these first.
        let mut used = self.parse_requests(submission, headers, &read_buffer);
        while self.can_read_requests()
            && let Some(received) = self.receive(buffer)
        {
            // Usually complete requests arrive, and they are parsed without a copy.
            if used == read_buffer.len() {
                read_buffer.clear();
                used = self.parse_requests(submission, headers, received);
                read_buffer.extend_from_slice(&received[used..]);
                used = 0;
            } else {
                read_buffer.drain(..used);
                read_buffer.extend_from_slice(received);
                used = self.parse_requests(submission, headers, &read_buffer);
            }
        }

        read_buffer.drain(..used);
        if !read_buffer.is_empty() {
            self.read_buffer = read_buffer;
        }

        self.pipeline.end_submission();
        // The event loop calls this function after every result, so `busy` is cleared after the
        // last one.
        if !self.pipeline.has_in_flight() && self.batch.is_none() {
            self.busy = None;
        } else if self.busy.is_none() {
            self.busy = Some(self.client.tracker.begin());
        }
    }

    /// Reads the next bytes, if any are available.
    fn receive<'b>(&mut self, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
        self.socket.receive(buffer).unwrap_or_else(|_| {
            self.state = ConnectionState::Broken;
            None
        })
    }

    /// Starts the requests at the start of `input`. Returns the number of bytes consumed.
    fn parse_requests(
        &mut self,
        submission: &mut Submission<'a>,
        headers: &mut HeaderCache,
        input: &[u8],
    ) -> usize {
        let mut used = 0;
        while used < input.len() && self.can_read_requests() {
            let parsed = match &self.redis {
                Some(redis) => redis.parse(self.context, &input[used..]),
                None => http::parse(self.context, &mut self.caller_cache, &input[used..]),
            };

            match parsed {
                Parsed::Sale { length, command, format } => {
                    self.client.has_sent_request = true;
                    if self.pipeline.start(command, format, submission) {
                        used += length;
                    }
                }

                Parsed::Availability(_) | Parsed::Batch(_) if !self.pipeline.is_empty() => {
                    self.state = ConnectionState::AwaitingResponses;
                }
                Parsed::Availability(request) => {
                    self.client.has_sent_request = true;
                    match http::write_availability(
                        self.context,
                        &mut self.caller_cache,
                        &request,
                        submission.started_at,
                        headers,
                        self.socket.output(),
                    ) {
                        Some(()) => used += request.length,
                        None => self.state = ConnectionState::OtherRequest,
                    }
                }

                Parsed::Batch(request) => {
                    self.client.has_sent_request = true;
                    used += request.length;

                    let batch = RunningBatch::new(
                        self.context,
                        &mut self.caller_cache,
                        &request,
                        submission.started_at,
                    );
                    self.batch = Some(batch);

                    // A batch whose grabs are all refused early completes in this first poll.
                    self.poll_batch(headers, used == input.len());
                }

                Parsed::Incomplete => {
                    self.partial_since.get_or_insert(submission.started_at);
                    break;
                }
                Parsed::Other => self.state = ConnectionState::OtherRequest,
            }

            self.partial_since = None;
        }

        used
    }

    /// Continues the running batch, and writes its response when it has completed. `is_last` means
    /// that no further request has been read.
    fn poll_batch(&mut self, headers: &HeaderCache, is_last: bool) {
        let Some(mut reply) = self.batch.as_mut().and_then(|batch| batch.poll(&self.waker)) else {
            return;
        };

        self.batch = None;
        reply.close |= is_last && self.close_if_draining();
        headers.write(reply, self.socket.output());
    }
}
