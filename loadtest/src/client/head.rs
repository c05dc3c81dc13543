//! Parses the head of an HTTP response: its status line and headers.
//!
//! Most heads on a connection repeat an earlier one byte for byte, until the date changes.
//! Comparing with the last few heads is cheaper than parsing.

use super::BadResponse;

/// The most headers that a response may have.
const HEADERS_MAX: usize = 32;

/// The number of remembered heads. `checkout` gets five kinds of response.
const REMEMBERED: usize = 6;

/// The relevant parts of a head.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ResponseHead {
    pub(super) status: u16,
    /// The length of the head, which is the offset of the body.
    pub(super) body_at: usize,
    /// The length of the whole response.
    pub(super) end: usize,
}

/// The head parser of one connection.
#[derive(Debug, Default)]
pub(super) struct HeadParser {
    known: [(Vec<u8>, ResponseHead); REMEMBERED],
    /// The index of the entry to replace next.
    oldest: usize,
}

impl HeadParser {
    /// Parses the head at the start of `input`. Returns `None` if it is incomplete.
    pub(super) fn parse(&mut self, input: &[u8]) -> Result<Option<ResponseHead>, BadResponse> {
        let known_head =
            self.known.iter().find(|(bytes, _)| !bytes.is_empty() && input.starts_with(bytes));
        if let Some((_, head)) = known_head {
            return Ok(Some(*head));
        }

        let parsed = parse(input)?;
        if let Some(head) = parsed {
            let (bytes, remembered) = &mut self.known[self.oldest];
            input[..head.body_at].clone_into(bytes);
            *remembered = head;
            self.oldest = (self.oldest + 1) % REMEMBERED;
        }
        Ok(parsed)
    }
}

fn parse(input: &[u8]) -> Result<Option<ResponseHead>, BadResponse> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let parsed = head
        .parse(input)
        .map_err(|error| BadResponse(format!("cannot parse the headers: {error}")))?;
    let httparse::Status::Complete(body_at) = parsed else {
        return Ok(None);
    };

    let end = head
        .headers
        .iter()
        .find(|header| header.name.eq_ignore_ascii_case("content-length"))
        .and_then(|header| std::str::from_utf8(header.value).ok()?.parse().ok())
        .and_then(|length| body_at.checked_add(length))
        .ok_or_else(|| BadResponse("the content-length header is missing or invalid".to_owned()))?;
    Ok(Some(ResponseHead {
        status: head.code.expect("a complete head has a status"),
        body_at,
        end,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remembered_head_gives_the_same_result_as_parsing() {
        let mut parser = HeadParser::default();
        for length in [1, 10, 1, 100, 10, 2, 3, 4, 5, 6, 1, 6] {
            let text = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n");
            let head = ResponseHead { status: 200, body_at: text.len(), end: text.len() + length };
            assert_eq!(parser.parse(text.as_bytes()), Ok(Some(head)));
            assert_eq!(parser.parse(&text.as_bytes()[..text.len() - 1]), Ok(None));
        }
    }
}
