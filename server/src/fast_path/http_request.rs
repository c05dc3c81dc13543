//! Parses `POST /v1/grabs` requests in the form that typical HTTP clients send.
//!
//! Invariant: hyper would interpret every request accepted here in the same way. Anything unusual
//! is left to hyper.

use crate::auth::{Caller, SEC_FETCH_SITE, host};

/// The request line of a single grab.
const REQUEST_LINE: &[u8] = b"POST /v1/grabs HTTP/1.1\r\n";

/// Maximum number of headers on the fast path. Clients and gateways normally send fewer.
const HEADERS_MAX: usize = 32;

/// Maximum request size on the fast path, enough for 32 items with the longest ids. Larger requests
/// go to hyper.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// What the start of a connection's input contains.
#[derive(Debug)]
pub(super) enum HttpParse<'a> {
    /// A complete grab request.
    Grab(GrabRequest<'a>),
    /// An incomplete request that may be a grab.
    Incomplete,
    /// Any other request.
    Other,
}

/// A parsed grab request.
#[derive(Debug)]
pub(super) struct GrabRequest<'a> {
    pub(super) caller: Caller<'a>,
    pub(super) body: &'a [u8],
    /// The total length in bytes, including the headers.
    pub(super) length: usize,
}

/// Parses the first request in `input`, which must not be empty.
pub(super) fn parse(input: &[u8]) -> HttpParse<'_> {
    match read(input) {
        Some(HttpParse::Incomplete) if input.len() < REQUEST_BYTES_MAX => HttpParse::Incomplete,
        Some(HttpParse::Grab(request)) => HttpParse::Grab(request),
        _ => HttpParse::Other,
    }
}

fn read(input: &[u8]) -> Option<HttpParse<'_>> {
    let common = REQUEST_LINE.len().min(input.len());
    if input[..common] != REQUEST_LINE[..common] {
        return None;
    }
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(head) = request.parse(input).ok()? else {
        return Some(HttpParse::Incomplete);
    };
    let mut caller = Caller::default();
    let mut length = None;
    for header in request.headers.iter() {
        let is = |name: &str| header.name.eq_ignore_ascii_case(name);
        let value = header.value;
        if is("content-length") {
            let before = length.replace(parse_decimal(value)?);
            if before.is_some() {
                return None;
            }
        } else if is("host") {
            if caller.host.replace(value).is_some() {
                return None;
            }
        } else if is("origin") {
            caller.origin.get_or_insert(value);
        } else if is("authorization") {
            caller.authorization.get_or_insert(value);
        } else if is(SEC_FETCH_SITE.as_str()) {
            caller.fetch_site.get_or_insert(value);
        } else if is("transfer-encoding")
            || is("expect")
            || is("upgrade")
            || is("connection") && !value.eq_ignore_ascii_case(b"keep-alive")
        {
            return None;
        }
    }
    let end = head.checked_add(length?)?;
    if end > REQUEST_BYTES_MAX || !host::is_valid(caller.host?) {
        return None;
    }
    Some(match input.get(head..end) {
        Some(body) => HttpParse::Grab(GrabRequest {
            caller,
            body,
            length: end,
        }),
        None => HttpParse::Incomplete,
    })
}

fn parse_decimal(text: &[u8]) -> Option<usize> {
    let is_plain = !text.is_empty() && text.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(text)
        .ok()
        .filter(|_| is_plain)?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "POST /v1/grabs HTTP/1.1\r\nhost: test\r\n";

    fn parsed(rest: &str) -> String {
        match parse(format!("{HEAD}{rest}").as_bytes()) {
            HttpParse::Grab(request) => String::from_utf8_lossy(request.body).into_owned(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn a_grab_in_the_common_form_is_parsed() {
        let rest = "Content-Length: 2\r\nconnection: Keep-Alive\r\nauthorization: a\r\naccept: */*\r\n\r\n{}POST";
        assert_eq!(parsed(rest), "{}");
        let whole = format!("{HEAD}{rest}");
        let HttpParse::Grab(request) = parse(whole.as_bytes()) else {
            panic!("it is a grab");
        };
        assert_eq!(request.length, whole.len() - "POST".len());
        assert_eq!(request.caller.host, Some(&b"test"[..]));
        assert_eq!(request.caller.authorization, Some(&b"a"[..]));
        for cut in 1..request.length {
            let part = parse(&whole.as_bytes()[..cut]);
            assert!(
                matches!(part, HttpParse::Incomplete),
                "{cut} bytes: {part:?}"
            );
        }
    }

    #[test]
    fn unusual_requests_are_left_to_hyper() {
        for rest in [
            "\r\n",
            "content-length: +2\r\n\r\n{}",
            "content-length: 2, 2\r\n\r\n{}",
            "content-length: 2\r\ncontent-length: 2\r\n\r\n{}",
            "content-length: 99999999999999999999999\r\n\r\n{}",
            "content-length: 18446744073709551615\r\n\r\n{}",
            "content-length: 16384\r\n\r\n{}",
            "transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
            "content-length: 2\r\ntransfer-encoding: chunked\r\n\r\n{}",
            "content-length: 2\r\nexpect: 100-continue\r\n\r\n{}",
            "content-length: 2\r\nconnection: close\r\n\r\n{}",
            "content-length: 2\r\nconnection: upgrade\r\nupgrade: h2c\r\n\r\n{}",
            "host: test\r\ncontent-length: 2\r\n\r\n{}",
            "bad header\r\n\r\n",
        ] {
            assert_eq!(parsed(rest), "Other", "{rest:?}");
        }
        for other in [
            "GET /livez HTTP/1.1\r\n",
            "POST /v1/grabs/batch",
            "POST /v1/grabs?a=b HTTP/1.1\r\n",
            "\r\n",
        ] {
            assert!(
                matches!(parse(other.as_bytes()), HttpParse::Other),
                "{other:?}"
            );
        }
        let endless = format!("{HEAD}x: {}", "y".repeat(REQUEST_BYTES_MAX));
        assert!(matches!(parse(endless.as_bytes()), HttpParse::Other));
    }
}
