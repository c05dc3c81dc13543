//! The Redis wire format (RESP2): commands are written into a buffer, and replies are parsed in
//! place.

use super::BadResponse;
use crate::ids::{RunId, push_number};

/// Appends the header of a command with `parts` parts, including its name.
pub(super) fn push_header(parts: usize, out: &mut Vec<u8>) {
    out.push(b'*');
    push_number(parts as u64, out);
    out.extend_from_slice(b"\r\n");
}

/// Appends one part of a command.
#[inline]
pub(super) fn push_bulk(part: &[u8], out: &mut Vec<u8>) {
    push_written(out, |out| out.extend_from_slice(part));
}

/// Appends one part of a command, whose content `write` produces.
#[inline]
pub(super) fn push_written(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    // Reserve two digits for the length. A shorter or longer length moves the content.
    out.extend_from_slice(b"$00\r\n");
    let content_at = out.len();
    let digits_at = content_at - 4;
    write(out);

    match out.len() - content_at {
        length @ 0..10 => {
            out[digits_at + 1] += length as u8;
            out.remove(digits_at);
        }
        length @ 10..100 => {
            out[digits_at] += length as u8 / 10;
            out[digits_at + 1] += length as u8 % 10;
        }
        length => {
            let mut digits = itoa::Buffer::new();
            out.splice(digits_at..digits_at + 2, digits.format(length).bytes());
        }
    }
    out.extend_from_slice(b"\r\n");
}

/// Appends the name of one of a promotion's keys: `C_{promotion}_S` for the suffix `S`.
pub(crate) fn push_key(run: RunId, promotion: u32, suffix: u8, out: &mut Vec<u8>) {
    out.extend_from_slice(b"C_{");
    run.push_promotion(promotion, out);
    out.extend_from_slice(&[b'}', b'_', suffix]);
}

/// Appends the command that reads a promotion's remaining units. It is the same on qiang and Redis.
pub(super) fn push_stock_read(run: RunId, promotion: u32, out: &mut Vec<u8>) {
    out.extend_from_slice(b"*3\r\n$4\r\nHGET\r\n");
    push_written(out, |out| push_key(run, promotion, b'S', out));
    out.extend_from_slice(b"$1\r\nb\r\n");
}

/// Encodes a complete Redis command.
pub(crate) fn command(parts: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    push_header(parts.len(), &mut out);
    for part in parts {
        push_bulk(part, &mut out);
    }
    out
}

/// A reply to a command of the load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RespReply<'a> {
    Integer(i64),
    Bulk(&'a [u8]),
    Nil,
    /// The header of an array, with the number of the replies that follow it.
    Array(i64),
    Error(&'a [u8]),
}

impl<'a> RespReply<'a> {
    /// Parses the reply at the start of `input`. Returns it with its length, or `None` if it is
    /// incomplete.
    pub(super) fn parse(input: &'a [u8]) -> Result<Option<(Self, usize)>, BadResponse> {
        let Some(newline) = input.iter().position(|byte| *byte == b'\n') else {
            return Ok(None);
        };
        let line = &input[..newline];
        let end = newline + 1;

        let invalid = || BadResponse(format!("unsupported Redis reply: {}", line.escape_ascii()));
        let reply = match line {
            [b'-', message @ .., b'\r'] => (Self::Error(message), end),
            [b':', digits @ .., b'\r'] => {
                (Self::Integer(integer(digits).ok_or_else(invalid)?), end)
            }
            [b'*', digits @ .., b'\r'] => (Self::Array(integer(digits).ok_or_else(invalid)?), end),
            b"$-1\r" => (Self::Nil, end),

            [b'$', digits @ .., b'\r'] => {
                let length = integer(digits)
                    .and_then(|length| u32::try_from(length).ok())
                    .ok_or_else(invalid)? as usize;
                let Some(content) = input.get(end..end + length + 2) else {
                    return Ok(None);
                };
                let content = content.strip_suffix(b"\r\n").ok_or_else(invalid)?;
                (Self::Bulk(content), end + length + 2)
            }

            _ => return Err(invalid()),
        };
        Ok(Some(reply))
    }
}

fn integer(digits: &[u8]) -> Option<i64> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Splits encoded commands into their parts, and checks the counts and lengths.
#[cfg(test)]
pub(super) fn parts(mut encoded: &[u8]) -> Vec<String> {
    let mut parts = Vec::new();
    while !encoded.is_empty() {
        let end = memchr::memchr(b'\n', encoded).unwrap();
        let count = integer(encoded[..end - 1].strip_prefix(b"*").unwrap());
        encoded = &encoded[end + 1..];
        for _ in 0..count.unwrap() {
            let Ok(Some((RespReply::Bulk(part), end))) = RespReply::parse(encoded) else {
                panic!("a part is missing: {}", encoded.escape_ascii());
            };
            parts.push(String::from_utf8(part.to_vec()).unwrap());
            encoded = &encoded[end..];
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_any_length_has_no_leading_zero() {
        for length in [0, 9, 10, 99, 100, 1_234] {
            let part = "x".repeat(length);
            let expected = format!("*1\r\n${length}\r\n{part}\r\n");
            assert_eq!(command(&[part.as_bytes()]), expected.as_bytes());
        }
    }

    #[test]
    fn a_reply_is_parsed_only_when_complete() {
        for (text, reply) in [
            (&b":-4\r\n"[..], RespReply::Integer(-4)),
            (b"$3\r\na\nb\r\n", RespReply::Bulk(b"a\nb")),
            (b"$-1\r\n", RespReply::Nil),
            (b"*32\r\n", RespReply::Array(32)),
            (b"-ERR no\r\n", RespReply::Error(b"ERR no")),
        ] {
            assert_eq!(RespReply::parse(text), Ok(Some((reply, text.len()))));
            assert!((0..text.len()).all(|end| RespReply::parse(&text[..end]) == Ok(None)));
        }
        for wrong in ["\n", ":x\r\n", "$-2\r\n", "$1\r\nabc\r\n", "HTTP/1.1 400\r\n"] {
            assert!(RespReply::parse(wrong.as_bytes()).is_err(), "{wrong:?}");
        }
    }
}
