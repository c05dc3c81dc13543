//! Commands as they come in: words in RESP's arrays of bulk strings, which are the same in RESP2
//! and RESP3, or in a plain line.
//!
//! It is pure: the same bytes are always the same command, however they arrive.
//!
//! Invariant: no command is longer than [`COMMAND_BYTES_MAX`], whatever lengths it announces, and
//! nobody waits for more of one that is.

use memchr::memchr;
use smallvec::SmallVec;

/// Most bytes of one command. The largest that makes sense, a grab of 32 items with the longest
/// ids, has 10 KB, and the published script a few.
const COMMAND_BYTES_MAX: usize = 64 << 10;

/// Most words of one command: a grab of 32 items has 69.
const ARGS_MAX: usize = 1024;

/// Digits of a length at most; those that have more are too long in any case.
const DIGITS_MAX: usize = 10;

/// The words of a command; most grabs by the script have twelve.
pub(crate) type Args<'a> = SmallVec<[&'a [u8]; 16]>;

/// Why a client's bytes are no command. What follows them cannot be understood either.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("Protocol error: a command may have {COMMAND_BYTES_MAX} bytes")]
    TooLong,
    #[error("Protocol error: invalid multibulk length: a command may have {ARGS_MAX} words")]
    ArgCount,
    #[error("Protocol error: invalid bulk length")]
    Length,
    #[error("Protocol error: expected '$' before each word of a command")]
    ExpectedBulk,
    #[error("Protocol error: a word is not followed by a line's end")]
    MissingTerminator,
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
    #[error("Protocol error: this is HTTP, and Redis's protocol is spoken on this port")]
    Http,
    #[error("Protocol error: this is TLS, and none is spoken on this port")]
    Tls,
}

/// The first byte of a client that begins TLS: that of a handshake record. Whoever has a browser
/// send one may choose some of what follows, line ends and commands among it.
const HANDSHAKE: u8 = 22;

/// A whole command, and how many bytes it has. One without words means nothing and gets no answer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ParsedCommand<'a> {
    pub(crate) args: Args<'a>,
    pub(crate) bytes: usize,
}

/// Reads the command that `input` begins with; `None` while it is not whole.
///
/// # Errors
/// There is none, and the connection is to be closed.
pub(crate) fn read_command(input: &[u8]) -> Result<Option<ParsedCommand<'_>>, Error> {
    let read = match input.first() {
        None => return Ok(None),
        Some(b'*') => read_array(input)?,
        Some(&HANDSHAKE) => return Err(Error::Tls),
        Some(_) => read_line(input)?,
    };
    match read {
        None if input.len() >= COMMAND_BYTES_MAX => Err(Error::TooLong),
        read => Ok(read),
    }
}

fn read_array(input: &[u8]) -> Result<Option<ParsedCommand<'_>>, Error> {
    let Some((count, mut at)) = length_at(input, 1, Error::ArgCount)? else {
        return Ok(None);
    };
    if count > ARGS_MAX {
        return Err(Error::ArgCount);
    }
    let mut args = Args::new();
    for _ in 0..count {
        match input.get(at) {
            None => return Ok(None),
            Some(b'$') => {}
            Some(_) => return Err(Error::ExpectedBulk),
        }
        let Some((length, begin)) = length_at(input, at + 1, Error::Length)? else {
            return Ok(None);
        };
        let end = begin + length;
        if end + 2 > COMMAND_BYTES_MAX {
            return Err(Error::TooLong);
        }
        match input.get(end..end + 2) {
            None => return Ok(None),
            Some(b"\r\n") => {}
            Some(_) => return Err(Error::MissingTerminator),
        }
        args.push(&input[begin..end]);
        at = end + 2;
    }
    Ok(Some(ParsedCommand { args, bytes: at }))
}

/// The number in the line from `at` on, and where the next line begins.
fn length_at(input: &[u8], at: usize, wrong: Error) -> Result<Option<(usize, usize)>, Error> {
    let mut length = 0;
    for (digits, byte) in input[at..].iter().enumerate() {
        let next = at + digits + 1;
        match byte {
            b'0'..=b'9' if digits < DIGITS_MAX => {
                length = 10 * length + usize::from(byte - b'0');
            }
            b'\r' if digits > 0 => {
                return match input.get(next) {
                    None => Ok(None),
                    Some(b'\n') => Ok(Some((length, next + 1))),
                    Some(_) => Err(wrong),
                };
            }
            _ => return Err(wrong),
        }
    }
    Ok(None)
}

/// Reads words that somebody typed, between blanks or within quotation marks.
fn read_line(input: &[u8]) -> Result<Option<ParsedCommand<'_>>, Error> {
    let Some(end) = memchr(b'\n', input) else {
        return Ok(None);
    };
    let line = input[..end].trim_ascii_end();
    let mut args = Args::new();
    let mut rest = line.trim_ascii_start();
    while let Some(&first) = rest.first() {
        let (arg, after) = if matches!(first, b'"' | b'\'') {
            let length = memchr(first, &rest[1..]).ok_or(Error::Quotes)?;
            (&rest[1..=length], &rest[length + 2..])
        } else {
            let length = rest.iter().position(u8::is_ascii_whitespace);
            rest.split_at(length.unwrap_or(rest.len()))
        };
        if after
            .first()
            .is_some_and(|next| !next.is_ascii_whitespace())
        {
            return Err(Error::Quotes);
        }
        args.push(arg);
        rest = after.trim_ascii_start();
    }
    if args.len() > ARGS_MAX {
        return Err(Error::ArgCount);
    }
    if is_http(&args) {
        return Err(Error::Http);
    }
    let bytes = end + 1;
    Ok(Some(ParsedCommand { args, bytes }))
}

/// Whether it is the first line of an HTTP request, or one of its headers. A page in a browser on
/// this machine can send those to any port, with commands in the body that must not be carried out.
fn is_http(args: &[&[u8]]) -> bool {
    let is_version = |arg: &&[u8]| arg.starts_with(b"HTTP/");
    args.first().is_some_and(|first| first.contains(&b':'))
        || args.len() > 1 && args.last().is_some_and(is_version)
}

#[cfg(test)]
#[path = "parser_tests.rs"]
mod tests;
