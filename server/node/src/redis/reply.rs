//! Encodes replies in RESP2 or RESP3, as the client has chosen.
//!
//! Invariant: framing is always valid. A map has as many entries as it declares, and a single-line
//! reply contains no line break.

use qiang_api::Problem;

/// The protocol version of replies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Supported by every client.
    #[default]
    Resp2,
    /// Adds types for maps and null.
    Resp3,
}

/// A buffer of encoded replies.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    pub(crate) bytes: Vec<u8>,
    pub(super) protocol: Protocol,
}

impl Replies {
    pub(crate) fn new(protocol: Protocol) -> Self {
        Replies { bytes: Vec::new(), protocol }
    }

    /// Lets `write` append to `out`. If the reply differs between RESP2 and RESP3, `write` must set
    /// `protocol` first.
    pub(crate) fn append(out: &mut Vec<u8>, write: impl FnOnce(&mut Replies)) {
        let mut replies = Replies { bytes: std::mem::take(out), protocol: Protocol::Resp2 };
        write(&mut replies);
        *out = replies.bytes;
    }

    /// Writes a simple string.
    pub(super) fn simple(&mut self, arg: &str) {
        self.line(b'+', arg.as_bytes());
    }

    pub(super) fn ok(&mut self) {
        self.simple("OK");
    }

    /// Writes an error. Its first word is the machine-readable code.
    pub(crate) fn error(&mut self, code: &str, detail: &str) {
        self.bytes.push(b'-');
        self.bytes.extend(code.bytes().map(|byte| byte.to_ascii_uppercase()));
        self.bytes.push(b' ');

        let one_line = |byte: u8| if byte < b' ' { b' ' } else { byte };
        self.bytes.extend(detail.bytes().map(one_line));
        self.bytes.extend_from_slice(b"\r\n");
    }

    /// Writes an API problem as a Redis error.
    pub(super) fn problem(&mut self, problem: &Problem) {
        match problem.code() {
            "unauthorised" => {
                self.error("NOAUTH", "a valid token is required: send AUTH TOKEN");
            }
            "forbidden" => self.error("NOPERM", problem.detail()),
            // For these two codes, the error text mentions an HTTP body field or query parameter.
            // Reword it for Redis clients.
            code @ "order_confirmed" => {
                self.error(code, "this order is paid: to cancel it, add REFUND");
            }
            code @ "ambiguous_order" => {
                let detail =
                    "several orders have this id: add one of the order's promotion ids after it";
                self.error(code, detail);
            }
            code => self.error(code, problem.detail()),
        }
    }

    pub(super) fn number(&mut self, number: i64) {
        self.line(b':', itoa::Buffer::new().format(number).as_bytes());
    }

    /// Writes a binary-safe bulk string.
    pub(super) fn bulk(&mut self, text: &[u8]) {
        self.head(b'$', text.len());
        self.bytes.extend_from_slice(text);
        self.bytes.extend_from_slice(b"\r\n");
    }

    /// Writes null.
    pub(super) fn null(&mut self) {
        self.bytes.extend_from_slice(match self.protocol {
            Protocol::Resp2 => b"$-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// Writes an array header. The elements must follow.
    pub(super) fn array(&mut self, elements: usize) {
        self.head(b'*', elements);
    }

    /// Writes a map header. The names and values must follow.
    pub(super) fn map(&mut self, fields: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(2 * fields),
            Protocol::Resp3 => self.head(b'%', fields),
        }
    }

    /// Writes the header of a push message, such as a pub/sub message. The elements must follow.
    pub(super) fn push(&mut self, elements: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(elements),
            Protocol::Resp3 => self.head(b'>', elements),
        }
    }

    /// Writes names and values of a map.
    pub(super) fn pairs(&mut self, pairs: &[(&str, &str)]) {
        for (name, value) in pairs {
            self.bulk(name.as_bytes());
            self.bulk(value.as_bytes());
        }
    }

    fn head(&mut self, kind: u8, length: usize) {
        self.line(kind, itoa::Buffer::new().format(length).as_bytes());
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        self.bytes.push(kind);
        self.bytes.extend_from_slice(text);
        self.bytes.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(protocol: Protocol, write: impl FnOnce(&mut Replies)) -> String {
        let mut replies = Replies::new(protocol);
        write(&mut replies);
        String::from_utf8(replies.bytes).unwrap()
    }

    #[test]
    fn maps_and_null_have_their_own_types_in_resp3() {
        let write = |replies: &mut Replies| {
            replies.map(1);
            replies.bulk(b"b");
            replies.null();
        };
        let resp2 = written(Protocol::Resp2, write);
        assert_eq!(resp2, "*2\r\n$1\r\nb\r\n$-1\r\n");
        assert_eq!(written(Protocol::Resp3, write), "%1\r\n$1\r\nb\r\n_\r\n");
    }

    #[test]
    fn a_refusal_is_one_line_that_begins_with_its_code() {
        let problem = Problem::invalid("pin", "two\r\nlines");
        let error = written(Protocol::Resp2, |replies| replies.problem(&problem));
        assert_eq!(error, "-INVALID_REQUEST pin: two  lines\r\n");
    }
}
