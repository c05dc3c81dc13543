//! Newtypes for ids, shard numbers and times, so that they cannot be mixed up.
//!
//! Every id is a string, validated on construction: 1–128 bytes of UTF-8 without control
//! characters, line breaks, or whitespace at either end. Ids are not normalised: two ids are equal
//! if their bytes are equal.

use std::borrow::Borrow;
use std::fmt;

use compact_str::CompactString;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::{ID_BYTES_MAX, NAME_BYTES_MAX};

/// Why a string is not a valid id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    #[error("must not be empty: an id is a string of 1 to {ID_BYTES_MAX} bytes")]
    Empty,
    #[error("is {bytes} bytes long: an id is at most {ID_BYTES_MAX} bytes")]
    TooLong { bytes: usize },
    #[error("starts or ends with whitespace, which is not allowed in an id")]
    SurroundingWhitespace,
    /// The string contains a control character or a line break.
    #[error(
        "has a control character or a line break at byte {offset}, which is not allowed in an id"
    )]
    Control {
        /// The byte offset of the first one.
        offset: usize,
    },
}

/// The *plain* bytes: visible ASCII except the quotation mark and the backslash. They are valid
/// anywhere in an id, and need no escaping in JSON.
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

    if is_visible_ascii(text.as_bytes()) {
        return Ok(());
    }

    if text.starts_with(char::is_whitespace) || text.ends_with(char::is_whitespace) {
        return Err(IdError::SurroundingWhitespace);
    }
    let ends_line = |c| matches!(c, '\u{2028}' | '\u{2029}');
    match text.find(|c: char| c.is_control() || ends_line(c)) {
        Some(offset) => Err(IdError::Control { offset }),
        None => Ok(()),
    }
}

/// Checks eight bytes at a time, without branches. The last eight may overlap the others.
fn is_visible_ascii(text: &[u8]) -> bool {
    let all = |bytes: &[u8]| bytes.iter().fold(true, |all, byte| all & byte.is_ascii_graphic());
    match text.last_chunk::<8>() {
        Some(last) => all(last) && text.as_chunks::<8>().0.iter().all(|chunk| all(chunk)),
        None => all(text),
    }
}

/// Whether two ids have the same bytes. Most ids are short, and are compared without a call of
/// `memcmp`, as two words that may overlap.
#[inline]
pub(crate) fn are_equal(left: &[u8], right: &[u8]) -> bool {
    fn ends<const N: usize>(bytes: &[u8]) -> Option<(&[u8; N], &[u8; N])> {
        bytes.first_chunk().zip(bytes.last_chunk())
    }

    match left.len() {
        length if length != right.len() => false,
        4..8 => ends::<4>(left) == ends::<4>(right),
        8..=16 => ends::<8>(left) == ends::<8>(right),
        _ => left == right,
    }
}

/// The number of plain bytes at the start of `text`.
fn plain_bytes(text: &str) -> usize {
    let is_special = |byte: &u8| !PLAIN[usize::from(*byte)];
    // The compiler unrolls the search within a chunk.
    let (chunks, rest) = text.as_bytes().as_chunks::<16>();
    for (number, chunk) in chunks.iter().enumerate() {
        if let Some(at) = chunk.iter().position(is_special) {
            return number * chunk.len() + at;
        }
    }
    text.len() - rest.len() + rest.iter().position(is_special).unwrap_or(rest.len())
}

/// A string is not a valid name for a node or a data centre.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid name: use 1 to {NAME_BYTES_MAX} characters of A-Z a-z 0-9 . _ : -")]
pub struct NameError;

/// Checks that `text` is a valid name for a node or a data centre. The rules are stricter than for
/// ids, because operators type these names in commands and settings.
pub fn check_name(text: &str) -> Result<(), NameError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(NameError)
    }
}

/// Deserialises a string and converts it with the given function.
struct IdVisitor<T>(fn(&str) -> Result<T, IdError>);

impl<T> Visitor<'_> for IdVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        (self.0)(text).map_err(E::custom)
    }
}

/// Deserialises and validates an id that is kept as a `String`, such as the value of a key.
pub fn deserialize_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let read = |text: &str| check_id(text).map(|()| text.to_owned());
    deserializer.deserialize_str(IdVisitor(read))
}

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Eq, PartialOrd, Ord, Hash)]
        #[expect(clippy::derived_hash_with_manual_eq, reason = "equal ids have the same bytes")]
        pub struct $name(CompactString);

        impl PartialEq for $name {
            #[inline]
            fn eq(&self, other: &Self) -> bool {
                are_equal(self.as_bytes(), other.as_bytes())
            }
        }

        impl $name {
            /// Validates `text` and creates the id.
            pub fn new(text: &str) -> Result<Self, IdError> {
                check_id(text)?;
                Ok(Self(CompactString::new(text)))
            }

            /// Parses the plain bytes at the start of `text` as an id. Also returns the rest.
            pub fn at_start_of(text: &str) -> Option<(Self, &str)> {
                let (id, rest) = text.split_at_checked(plain_bytes(text))?;
                let is_id = !id.is_empty() && id.len() <= ID_BYTES_MAX;
                is_id.then(|| (Self(CompactString::new(id)), rest))
            }

            #[inline]
            pub fn as_str(&self) -> &str {
                &self.0
            }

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
    };
}

text_id! {
    /// Identifies a promotion: one flash sale of some SKUs.
    #[derive(Serialize)]
    PromotionId
}
text_id! {
    /// Identifies an order. It is the idempotency key of the order's grab.
    #[derive(Serialize)]
    OrderId
}
text_id! {
    /// Identifies a buyer's account. It is not a PIN code.
    Pin
}
text_id! {
    /// Identifies a product in the shop's catalogue.
    #[derive(Serialize)]
    SkuId
}
text_id! {
    /// Identifies a plan: a spreadsheet that is imported again and again.
    #[derive(Serialize)]
    PlanName
}

impl Borrow<str> for PromotionId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl<'de> Deserialize<'de> for PromotionId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(IdVisitor(Self::new))
    }
}

impl<'de> Deserialize<'de> for SkuId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(IdVisitor(Self::new))
    }
}

impl<'de> Deserialize<'de> for PlanName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(IdVisitor(Self::new))
    }
}

impl<'de> Deserialize<'de> for OrderId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(IdVisitor(Self::new))
    }
}

/// The text of [`Pin::erased`]. It starts with a space, so it is not a valid id.
const ERASED_PIN: &str = " erased";

/// The placeholder for an erased account is `null` in JSON.
impl Serialize for Pin {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() && self.is_erased() {
            return serializer.serialize_none();
        }
        serializer.serialize_str(self.as_str())
    }
}

/// The placeholder for an erased account is accepted only in the binary encoding. Clients cannot
/// send that encoding.
impl<'de> Deserialize<'de> for Pin {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return deserializer.deserialize_str(IdVisitor(Self::new));
        }
        deserializer.deserialize_str(IdVisitor(|text| match text {
            ERASED_PIN => Ok(Pin::erased()),
            text => Pin::new(text),
        }))
    }
}

impl OrderId {
    /// Creates the id from bytes that were validated before they were stored.
    pub(crate) fn from_stored(bytes: &[u8]) -> Self {
        Self(stored_text(bytes))
    }
}

impl Pin {
    /// The placeholder for an account that was [erased](crate::erasure).
    pub fn erased() -> Self {
        Self(CompactString::const_new(ERASED_PIN))
    }

    /// Whether this is the placeholder for an erased account.
    pub fn is_erased(&self) -> bool {
        self.0 == ERASED_PIN
    }

    /// Creates the id from bytes that were validated before they were stored.
    pub(crate) fn from_stored(bytes: &[u8]) -> Self {
        Self(stored_text(bytes))
    }
}

/// The strict conversion is much faster, and accepts every validated id.
fn stored_text(bytes: &[u8]) -> CompactString {
    CompactString::from_utf8(bytes).unwrap_or_else(|_| CompactString::from_utf8_lossy(bytes))
}

/// Number of a shard, from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShardId(pub u16);

impl ShardId {
    /// The shard's index in the log that all shards share.
    pub fn shard_index(self) -> ShardIndex {
        ShardIndex(u8::try_from(self.0).expect("there are few shards"))
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The position of a shard among the shards of its log, from 0. It equals the shard's number,
/// except in legacy data directories with several logs.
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

    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// Identifies one attempt to grant a multi-shard order. The former two-phase commit used it as a
/// nonce.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TryId(pub u64);

/// A point in time: milliseconds since the Unix epoch, UTC.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct UnixMs(pub u64);

impl UnixMs {
    /// This time plus `ms` milliseconds, saturating on overflow.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Milliseconds from `earlier` to this time; 0 if it is not earlier.
    pub fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_special_byte_is_found_at_every_position() {
        for length in 0..50 {
            let plain = "a".repeat(length);
            assert_eq!(plain_bytes(&plain), length);
            for at in 0..=length {
                let mut text = plain.clone();
                text.insert(at, '抢');
                assert_eq!(plain_bytes(&text), at);
            }
        }
    }

    #[test]
    fn ids_of_any_length_differ_if_one_byte_or_the_length_does() {
        for length in 0..=20 {
            let id = vec![b'a'; length];
            assert!(are_equal(&id, &id.clone()), "{length}");
            assert!(!are_equal(&id, &vec![b'a'; length + 1]), "{length}");

            for position in 0..length {
                let mut other = id.clone();
                other[position] = b'b';
                assert!(!are_equal(&id, &other), "{position} of {length}");
            }
        }
    }
}
