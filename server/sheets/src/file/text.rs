//! Turns the bytes of a file into text.
//!
//! Invariant: no byte is replaced or dropped, and the caller learns of every guess.

use std::borrow::Cow;
use std::fmt;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8};
use serde::Serialize;

use crate::error::{Result, SheetError};

/// The UTF-8 byte-order mark. Excel needs it to recognise a file as UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The name of an encoding that was guessed. It displays as what every message says about its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Guess(pub(crate) &'static str);

impl fmt::Display for Guess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = "save the file as XLSX or CSV UTF-8, or pass --encoding";
        write!(f, "the file's encoding was guessed to be {}: {advice}", self.0)
    }
}

/// Guesses the encoding of a text. `None` if it has a byte-order mark, or is UTF-8.
pub(super) fn guess(bytes: &[u8]) -> Option<Guess> {
    // The detector would also choose UTF-8 if that is valid, but is far slower.
    if Encoding::for_bom(bytes).is_some() || str::from_utf8(bytes).is_ok() {
        return None;
    }

    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(bytes, true);
    Some(Guess(detector.guess(None, Utf8Detection::Deny).name()))
}

/// Fails if the encoding that a mapping has saved for an earlier file would garble UTF-8. Such a
/// file may by chance be in that encoding, so only the user can decide.
pub(crate) fn check_saved_encoding(bytes: &[u8], name: &str) -> Result<()> {
    let is_used = Encoding::for_bom(bytes).is_none();
    let is_other = encoding_named(name) != Some(UTF_8);
    if is_used && is_other && !bytes.is_ascii() && str::from_utf8(bytes).is_ok() {
        let reason = format!(
            "the mapping's encoding is {name}, but the file is valid UTF-8: remove the encoding \
             from the mapping, or pass --encoding"
        );
        return Err(SheetError::InvalidMapping("encoding", reason));
    }
    Ok(())
}

/// The encoding with this name on the web, or with this number among the code pages of Windows.
fn encoding_named(name: &str) -> Option<&'static Encoding> {
    match name.trim().to_ascii_lowercase().as_str() {
        "cp932" => Some(encoding_rs::SHIFT_JIS),
        "cp936" => Some(encoding_rs::GBK),
        "cp949" => Some(encoding_rs::EUC_KR),
        "cp950" => Some(encoding_rs::BIG5),
        label => Encoding::for_label_no_replacement(label.as_bytes()),
    }
}

/// Decodes a file as its byte-order mark says, or else as UTF-8.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>> {
    decode_as(bytes, None)
}

/// The same, with the encoding of this `name` in place of UTF-8.
pub(super) fn decode_as<'a>(bytes: &'a [u8], name: Option<&str>) -> Result<Cow<'a, str>> {
    let name = name.unwrap_or(UTF_8.name());
    let Some(encoding) = encoding_named(name) else {
        let reason = format!("{name:?} is not an encoding such as gbk, shift_jis or windows-1252");
        return Err(SheetError::InvalidMapping("encoding", reason));
    };

    let (text, used, has_errors) = encoding.decode(bytes);
    if text.contains('\0') {
        let kind = "binary data, or UTF-16 without a byte-order mark (which needs --encoding)";
        Err(SheetError::OtherKind(kind))
    } else if has_errors {
        Err(SheetError::Damaged(format!("its text is not valid {}", used.name())))
    } else {
        Ok(text)
    }
}
