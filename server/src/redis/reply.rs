//! Answers as they go out, in RESP2 or RESP3, whichever the client asked for.
//!
//! Invariant: what was announced follows: a map of so many members has them, and no text within a
//! line ends it.

use crate::api::Problem;

/// Which version of the protocol answers are in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// What every client speaks.
    #[default]
    Resp2,
    /// With types for maps and for nothing.
    Resp3,
}

/// The answers that wait to be written, one after the other.
#[derive(Debug)]
pub(crate) struct Replies {
    pub(crate) bytes: Vec<u8>,
    pub(super) protocol: Protocol,
}

impl Replies {
    pub(crate) fn new(protocol: Protocol) -> Self {
        let bytes = Vec::new();
        Replies { bytes, protocol }
    }

    /// Has `write` append to `out` what is the same in both versions.
    pub(crate) fn append(out: &mut Vec<u8>, write: impl FnOnce(&mut Replies)) {
        let mut replies = Replies {
            bytes: std::mem::take(out),
            protocol: Protocol::Resp2,
        };
        write(&mut replies);
        *out = replies.bytes;
    }

    /// A word that says how it went.
    pub(super) fn simple(&mut self, arg: &str) {
        self.line(b'+', arg.as_bytes());
    }

    pub(super) fn ok(&mut self) {
        self.simple("OK");
    }

    /// A refusal; the first word is for programs.
    pub(crate) fn error(&mut self, code: &str, detail: &str) {
        self.bytes.push(b'-');
        let code = code.bytes().map(|byte| byte.to_ascii_uppercase());
        self.bytes.extend(code);
        self.bytes.push(b' ');
        let one_line = |byte: u8| if byte < b' ' { b' ' } else { byte };
        self.bytes.extend(detail.bytes().map(one_line));
        self.bytes.extend_from_slice(b"\r\n");
    }

    /// What HTTP would have answered with its own status.
    pub(super) fn problem(&mut self, problem: &Problem) {
        match problem.code() {
            "unauthorised" => {
                self.error(
                    "NOAUTH",
                    "a token that this node knows is needed: AUTH TOKEN",
                );
            }
            "forbidden" => self.error("NOPERM", problem.detail()),
            // What HTTP advises is a member of a body, or of a query.
            code @ "order_confirmed" => {
                self.error(
                    code,
                    "this order was paid: it is given back only with REFUND",
                );
            }
            code @ "ambiguous_order" => {
                let detail = "there are different orders of this id: name a promotion of the one meant after it";
                self.error(code, detail);
            }
            code => self.error(code, problem.detail()),
        }
    }

    pub(super) fn number(&mut self, number: i64) {
        self.line(b':', itoa::Buffer::new().format(number).as_bytes());
    }

    /// A text of any bytes.
    pub(super) fn bulk(&mut self, text: &[u8]) {
        self.head(b'$', text.len());
        self.bytes.extend_from_slice(text);
        self.bytes.extend_from_slice(b"\r\n");
    }

    /// Nothing, where a text could be.
    pub(super) fn null(&mut self) {
        self.bytes.extend_from_slice(match self.protocol {
            Protocol::Resp2 => b"$-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// A list; its elements follow.
    pub(super) fn array(&mut self, elements: usize) {
        self.head(b'*', elements);
    }

    /// A map; its members follow, each a name and a value.
    pub(super) fn map(&mut self, fields: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(2 * fields),
            Protocol::Resp3 => self.head(b'%', fields),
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
    fn maps_and_nothing_have_types_of_their_own_in_resp3() {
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
