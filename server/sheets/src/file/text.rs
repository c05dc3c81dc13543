//! Turns the bytes of a file into text.
//!
//! Invariant: no byte is replaced or dropped, and the caller learns of every guess.

use std::borrow::Cow;
use std::str::FromStr;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::UTF_8;
use serde::{Deserialize, Serialize};

use crate::error::{Result, SheetError};

/// The UTF-8 byte-order mark. Excel needs it to recognise a file as UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// A text encoding, such as GBK.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "&str")]
pub struct Encoding(&'static encoding_rs::Encoding);

impl Encoding {
    pub fn name(self) -> &'static str {
        self.0.name()
    }

    /// What every message says about a file for which this encoding is a guess.
    pub fn advice(self) -> String {
        format!(
            "the file's encoding was guessed to be {}: save the file as XLSX or CSV UTF-8, or pass \
             --encoding",
            self.name()
        )
    }
}

impl FromStr for Encoding {
    type Err = String;

    fn from_str(label: &str) -> Result<Self, String> {
        encoding_rs::Encoding::for_label_no_replacement(label.as_bytes()).map(Self).ok_or_else(
            || {
                format!(
                    "{label:?} is not an encoding such as utf-8, gbk, shift_jis or windows-1252"
                )
            },
        )
    }
}

impl TryFrom<String> for Encoding {
    type Error = String;

    fn try_from(label: String) -> Result<Self, String> {
        label.parse()
    }
}

impl From<Encoding> for &str {
    fn from(encoding: Encoding) -> Self {
        encoding.name()
    }
}

/// Guesses the encoding of a text. `None` if it has a byte-order mark, or is UTF-8.
pub(super) fn guess(bytes: &[u8]) -> Option<Encoding> {
    if encoding_rs::Encoding::for_bom(bytes).is_some() {
        return None;
    }

    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(bytes, true);
    let encoding = detector.guess(None, Utf8Detection::Allow);
    (encoding != UTF_8).then_some(Encoding(encoding))
}

/// Decodes a file as its byte-order mark says, or else as UTF-8.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>> {
    decode_as(bytes, None)
}

/// The same, with `encoding` in place of UTF-8.
pub(super) fn decode_as(bytes: &[u8], encoding: Option<Encoding>) -> Result<Cow<'_, str>> {
    let (text, used, has_errors) = encoding.map_or(UTF_8, |encoding| encoding.0).decode(bytes);
    if text.contains('\0') {
        Err(SheetError::OtherKind("binary data, or UTF-16 without a byte-order mark"))
    } else if has_errors {
        Err(SheetError::Damaged(format!("its text is not valid {}", used.name())))
    } else {
        Ok(text)
    }
}
