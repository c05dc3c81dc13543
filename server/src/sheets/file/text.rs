//! Text in the encodings that Windows, Excel and WPS save: UTF-8, UTF-16, and GB18030 with GBK.
//!
//! Invariant: no byte is replaced or dropped; what fits none of these encodings is refused.

use std::borrow::Cow;

use encoding_rs::{Encoding, GB18030, UTF_8, UTF_16BE, UTF_16LE};

use crate::sheets::error::Error;

/// What Windows puts before UTF-8, and without which Excel does not take a file for that.
pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The text of a file, without its byte-order mark.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or_else(|| (unmarked(bytes), 0));
    match encoding.decode_without_bom_handling_and_without_replacement(&bytes[mark..]) {
        Some(text) if !text.contains('\0') => Ok(text),
        _ if bytes.contains(&0) => Err(Error::OtherKind("binary data, or text with NUL bytes")),
        _ => Err(Error::OtherKind(
            "text in another encoding than UTF-8, UTF-16 and GB18030",
        )),
    }
}

/// The encoding of a text without a mark.
fn unmarked(bytes: &[u8]) -> &'static Encoding {
    // In UTF-16 every digit and separator has a zero byte, always on the same side.
    let zeros = |first| {
        bytes
            .iter()
            .skip(first)
            .step_by(2)
            .filter(|byte| **byte == 0)
            .count()
    };
    let (even, odd) = (zeros(0), zeros(1));
    if even.abs_diff(odd) > bytes.len() / 16 {
        return if odd > even { UTF_16LE } else { UTF_16BE };
    }
    if is_chinese(bytes) { GB18030 } else { UTF_8 }
}

/// Nearly any bytes can be read as GB18030. So this rules out UTF-8 with a few damaged lines, and
/// western code pages, in which a byte beyond ASCII mostly stands alone.
fn is_chinese(bytes: &[u8]) -> bool {
    let lines = bytes
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_ascii());
    let no_utf8 = lines
        .clone()
        .filter(|line| str::from_utf8(line).is_err())
        .count();
    // The characters of four bytes have digits in them.
    let runs = bytes.split(|byte| byte.is_ascii() && !byte.is_ascii_digit());
    let runs = runs.filter(|run| !run.is_ascii());
    let alone = runs.clone().filter(|run| run.len() == 1).count();
    no_utf8 > 0 && no_utf8 * 2 >= lines.count() && alone * 2 < runs.count()
}
