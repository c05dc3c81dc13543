//! Ids, shard numbers and times: the newtypes that keep one kind of string or number from being
//! taken for another.
//!
//! Every id is a text as people have it, checked when it is made: 1–128 bytes of UTF-8 without
//! control characters, line breaks or blanks at the ends. It is kept as given: two ids are the same
//! if their bytes are.

use std::fmt;

use compact_str::CompactString;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::limits::{ID_BYTES_MAX, NAME_BYTES_MAX};

/// Why a text is not an id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    /// The text is empty.
    #[error("must not be empty: an id is a text of 1 to {ID_BYTES_MAX} bytes")]
    Empty,
    /// The text is too long; `bytes` is its length.
    #[error("is {bytes} bytes long: an id is at most {ID_BYTES_MAX} bytes")]
    TooLong {
        /// Length of the text in bytes.
        bytes: usize,
    },
    /// It begins or ends with a blank.
    #[error("begins or ends with a blank, which ids do not")]
    BlankAtEnd,
    /// It has a control character or a line break, at this offset.
    #[error("has a control character or a line break at byte {offset}, which ids do not")]
    Control {
        /// Offset of the first in bytes.
        offset: usize,
    },
}

/// Bytes that are text anywhere in an id, and as they are in JSON: what ASCII shows, but for the
/// quotation mark and the backslash.
const PLAIN: [bool; 256] = {
    let mut plain = [false; 256];
    let mut byte = b'!';
    while byte <= b'~' {
        plain[byte as usize] = byte != b'"' && byte != b'\\';
        byte += 1;
    }
    plain
};

/// Checks that `text` is an id.
pub fn check_id(text: &str) -> Result<(), IdError> {
    if text.is_empty() {
        return Err(IdError::Empty);
    }
    if text.len() > ID_BYTES_MAX {
        return Err(IdError::TooLong { bytes: text.len() });
    }
    if plain_bytes(text) == text.len() {
        return Ok(());
    }
    if text.starts_with(char::is_whitespace) || text.ends_with(char::is_whitespace) {
        return Err(IdError::BlankAtEnd);
    }
    let ends_line = |c| matches!(c, '\u{2028}' | '\u{2029}');
    match text.find(|c: char| c.is_control() || ends_line(c)) {
        Some(offset) => Err(IdError::Control { offset }),
        None => Ok(()),
    }
}

/// How many plain bytes `text` begins with.
fn plain_bytes(text: &str) -> usize {
    let odd = |byte| !PLAIN[usize::from(byte)];
    text.bytes().position(odd).unwrap_or(text.len())
}

/// Why a text cannot name a node or a data centre.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("is no name: that has 1 to {NAME_BYTES_MAX} characters of A-Z a-z 0-9 . _ : -")]
pub struct NameError;

/// Checks that `text` can name a node or a data centre: operators write it in commands and
/// settings.
pub fn check_name(text: &str) -> Result<(), NameError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(NameError)
    }
}

/// Reads a text and makes of it what it is to be.
struct TextVisitor<T>(fn(&str) -> Result<T, IdError>);

impl<T> Visitor<'_> for TextVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        (self.0)(text).map_err(E::custom)
    }
}

/// Reads an id that is kept as a plain text, such as that of goods.
pub fn deserialize_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let read = |text: &str| check_id(text).map(|()| text.to_owned());
    deserializer.deserialize_str(TextVisitor(read))
}

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
        pub struct $name(CompactString);

        impl $name {
            /// Checks `text` and takes it as an id.
            pub fn new(text: &str) -> Result<Self, IdError> {
                check_id(text)?;
                Ok(Self(CompactString::new(text)))
            }

            /// The id that the plain bytes at the start of `text` are, and what follows it.
            pub fn at_start_of(text: &str) -> Option<(Self, &str)> {
                let (id, rest) = text.split_at_checked(plain_bytes(text))?;
                let is_one = !id.is_empty() && id.len() <= ID_BYTES_MAX;
                is_one.then(|| (Self(CompactString::new(id)), rest))
            }

            /// The id as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// The id as bytes.
            pub fn as_bytes(&self) -> &[u8] {
                self.0.as_bytes()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self.as_str(), f)
            }
        }

        impl std::str::FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                Self::new(text)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_str(TextVisitor(Self::new))
            }
        }
    };
}

text_id! {
    /// Names one promotion: one flash sale of some SKUs.
    PromotionId
}
text_id! {
    /// Names one order; an order grabs at most once.
    OrderId
}
text_id! {
    /// Names a buyer's account.
    Pin
}

impl OrderId {
    /// The id of bytes that were checked when they were stored.
    pub(crate) fn from_stored(bytes: &[u8]) -> Self {
        Self(CompactString::from_utf8_lossy(bytes))
    }
}

impl Pin {
    /// The id of bytes that were checked when they were stored.
    pub(crate) fn from_stored(bytes: &[u8]) -> Self {
        Self(CompactString::from_utf8_lossy(bytes))
    }
}

/// Number of a shard, from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShardId(pub u16);

impl ShardId {
    /// Its place in the log that all shards share.
    pub fn place(self) -> ShardIndex {
        ShardIndex(u8::try_from(self.0).expect("there are few shards"))
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A shard's place among those that share its log, from 0: what names it within the log. It is
/// the shard's number, but in the logs of a directory that had several.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct ShardIndex(pub u8);

impl ShardIndex {
    /// The shard at a position in a list of all shards.
    ///
    /// # Panics
    /// If the position is above 255.
    pub fn from_index(index: usize) -> Self {
        ShardIndex(u8::try_from(index).expect("there are few shards"))
    }

    /// As an index.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// Names one attempt at one order over several shards: a nonce, where these had to agree on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TryId(pub u64);

/// A point in time: milliseconds since the Unix epoch, UTC.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct UnixMs(pub u64);

impl UnixMs {
    /// This time plus `ms` milliseconds, at the latest the end of time.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Milliseconds from `earlier` to this time; 0 if it is not earlier.
    pub fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
