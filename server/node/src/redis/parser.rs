//! Parses commands: RESP arrays of bulk strings (the same in RESP2 and RESP3), or inline commands.
//!
//! The parser is stateless, so the result does not depend on how the input was fragmented.
//!
//! Invariant: a command longer than [`COMMAND_BYTES_MAX`] is rejected without waiting for the rest
//! of it, whatever lengths it declares. Only a complete inline command may be longer.

use memchr::memchr;
use smallvec::SmallVec;

/// Maximum size of a command. The largest useful one, a grab of 32 items with the longest ids, has
/// 10 KB. The published script has a few KB.
pub(super) const COMMAND_BYTES_MAX: usize = 64 << 10;

/// Maximum number of arguments. A grab of 32 items has 69.
const ARGS_MAX: usize = 1024;

/// Maximum number of digits in a length. A longer number would exceed the limits anyway.
const DIGITS_MAX: usize = 10;

/// The arguments of a command, including its name. A typical call of `grab.lua` has twelve, which
/// fit without a heap allocation.
pub(crate) type Args<'a> = SmallVec<&'a [u8], 16>;

/// A protocol error. The input that follows it cannot be parsed either.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RespError {
    #[error("Protocol error: a command may have at most {COMMAND_BYTES_MAX} bytes")]
    TooLong,
    #[error(
        "Protocol error: invalid multibulk length: a command may have at most {ARGS_MAX} arguments"
    )]
    ArgCount,
    #[error("Protocol error: invalid bulk length")]
    Length,
    #[error("Protocol error: expected '$' before each argument")]
    ExpectedBulk,
    #[error("Protocol error: an argument is not followed by CRLF")]
    MissingTerminator,
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
    #[error("Protocol error: this is HTTP, but this port serves the Redis protocol")]
    Http,
    #[error("Protocol error: this is TLS, but this port does not use TLS")]
    Tls,
}

/// The first byte of a TLS handshake. Input that starts with it is rejected, because a malicious
/// web page can make a browser send a handshake with Redis commands embedded in it.
const HANDSHAKE: u8 = 22;

/// A complete command and its length in bytes. An empty command is ignored and gets no reply.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ParsedCommand<'a> {
    pub(crate) args: Args<'a>,
    pub(crate) bytes: usize,
}

/// Parses the first command in `input`. Returns `None` if it is incomplete.
///
/// # Errors
/// The input is invalid, and the connection must be closed.
pub(crate) fn read_command(input: &[u8]) -> Result<Option<ParsedCommand<'_>>, RespError> {
    let read = match input.first() {
        None => return Ok(None),
        Some(b'*') => read_array(input)?,
        Some(&HANDSHAKE) => return Err(RespError::Tls),
        Some(_) => read_line(input)?,
    };
    match read {
        None if input.len() >= COMMAND_BYTES_MAX => Err(RespError::TooLong),
        read => Ok(read),
    }
}

fn read_array(input: &[u8]) -> Result<Option<ParsedCommand<'_>>, RespError> {
    let Some((count, mut at)) = length_at(input, 1, RespError::ArgCount)? else {
        return Ok(None);
    };
    if count > ARGS_MAX {
        return Err(RespError::ArgCount);
    }

    let mut args = Args::new();
    for _ in 0..count {
        match input.get(at) {
            None => return Ok(None),
            Some(b'$') => {}
            Some(_) => return Err(RespError::ExpectedBulk),
        }

        let Some((length, begin)) = length_at(input, at + 1, RespError::Length)? else {
            return Ok(None);
        };

        let end = begin + length;
        if end + 2 > COMMAND_BYTES_MAX {
            return Err(RespError::TooLong);
        }

        match input.get(end..end + 2) {
            None => return Ok(None),
            Some(b"\r\n") => {}
            Some(_) => return Err(RespError::MissingTerminator),
        }

        args.push(&input[begin..end]);
        at = end + 2;
    }

    Ok(Some(ParsedCommand { args, bytes: at }))
}

/// Parses the length that starts at `at`. Returns it with the offset of the next line.
fn length_at(
    input: &[u8],
    at: usize,
    error: RespError,
) -> Result<Option<(usize, usize)>, RespError> {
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
                    Some(_) => Err(error),
                };
            }
            _ => return Err(error),
        }
    }
    Ok(None)
}

/// Parses an inline command. Arguments are separated by whitespace and may be quoted.
fn read_line(input: &[u8]) -> Result<Option<ParsedCommand<'_>>, RespError> {
    let Some(end) = memchr(b'\n', input) else {
        return Ok(None);
    };
    let line = input[..end].trim_ascii_end();

    let mut args = Args::new();
    let mut rest = line.trim_ascii_start();
    while let Some(&first) = rest.first() {
        let (arg, after) = if matches!(first, b'"' | b'\'') {
            let length = memchr(first, &rest[1..]).ok_or(RespError::Quotes)?;
            (&rest[1..=length], &rest[length + 2..])
        } else {
            let length = rest.iter().position(u8::is_ascii_whitespace);
            rest.split_at(length.unwrap_or(rest.len()))
        };

        if after.first().is_some_and(|next| !next.is_ascii_whitespace()) {
            return Err(RespError::Quotes);
        }

        args.push(arg);
        rest = after.trim_ascii_start();
    }

    if args.len() > ARGS_MAX {
        return Err(RespError::ArgCount);
    }
    if is_http(&args) {
        return Err(RespError::Http);
    }

    Ok(Some(ParsedCommand { args, bytes: end + 1 }))
}

/// Whether the line is an HTTP request line or header. Such input is rejected, because a malicious
/// web page can make a local browser send an HTTP request to this port, with Redis commands in its
/// body.
fn is_http(args: &[&[u8]]) -> bool {
    let is_version = |arg: &&[u8]| arg.starts_with(b"HTTP/");
    args.first().is_some_and(|first| first.contains(&b':'))
        || args.len() > 1 && args.last().is_some_and(is_version)
}

#[cfg(test)]
mod tests;
