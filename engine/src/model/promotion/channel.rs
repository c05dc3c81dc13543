//! Sales channels: the four built-in ones, and those that the cluster's configuration declares.
//!
//! Invariant: a declared channel is stored by its name, so stored data never depends on the
//! configuration. Values without declared channels are encoded as they were before protocol 14.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::CHANNEL_BYTES_MAX;

/// The sales channel of a grab.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Channel {
    /// The shop's own application.
    App,
    Wechat,
    Qq,
    Web,
    /// A channel from the cluster's configuration.
    Declared(DeclaredName),
}

/// The name of a declared channel, padded with zeros. It is never a built-in name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeclaredName([u8; CHANNEL_BYTES_MAX]);

/// A string is not a valid channel name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "is not a channel name: use 1 to {CHANNEL_BYTES_MAX} characters of a-z 0-9 - _, starting with a letter"
)]
pub struct ChannelNameError;

impl Channel {
    /// The built-in channels, in the order they are written.
    pub const ALL: [Channel; 4] = [Channel::App, Channel::Wechat, Channel::Qq, Channel::Web];

    /// The channel's name in the public contract.
    pub fn as_str(&self) -> &str {
        match self {
            Channel::App => "app",
            Channel::Wechat => "wechat",
            Channel::Qq => "qq",
            Channel::Web => "web",
            Channel::Declared(name) => name.as_str(),
        }
    }

    /// Whether the channel is not built in.
    pub fn is_declared(&self) -> bool {
        matches!(self, Channel::Declared(_))
    }

    /// The position in [`Channel::ALL`], or `None` for a declared channel.
    pub(crate) fn built_in_index(&self) -> Option<u8> {
        match self {
            Channel::App => Some(0),
            Channel::Wechat => Some(1),
            Channel::Qq => Some(2),
            Channel::Web => Some(3),
            Channel::Declared(_) => None,
        }
    }
}

/// Parses any valid name. The caller checks whether the cluster has declared it.
impl FromStr for Channel {
    type Err = ChannelNameError;

    #[inline]
    fn from_str(name: &str) -> Result<Self, ChannelNameError> {
        Ok(match name {
            "app" => Channel::App,
            "wechat" => Channel::Wechat,
            "qq" => Channel::Qq,
            "web" => Channel::Web,
            _ => Channel::Declared(DeclaredName::padded(name)?),
        })
    }
}

impl DeclaredName {
    fn padded(name: &str) -> Result<Self, ChannelNameError> {
        let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
        if name.len() > CHANNEL_BYTES_MAX
            || !name.starts_with(|first: char| first.is_ascii_lowercase())
            || !name.bytes().all(is_allowed)
        {
            return Err(ChannelNameError);
        }

        let mut bytes = [0; CHANNEL_BYTES_MAX];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Ok(DeclaredName(bytes))
    }

    fn as_str(&self) -> &str {
        let padded = str::from_utf8(&self.0).expect("a channel name is ASCII");
        padded.trim_end_matches('\0')
    }
}

impl fmt::Debug for DeclaredName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl Serialize for DeclaredName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for DeclaredName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = compact_str::CompactString::deserialize(deserializer)?;
        match name.parse() {
            Ok(Channel::Declared(name)) => Ok(name),
            _ => Err(D::Error::custom("not the name of a declared channel")),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Channels {
    /// One bit for each built-in channel, and the flag `BY_DEFAULT`.
    bits: u8,
    /// Sorted and not empty.
    declared: Option<Arc<[DeclaredName]>>,
}

const BUILT_IN: u8 = 0b1111;

/// Flag: the request named no channels, so the declared channels were included by default.
const BY_DEFAULT: u8 = 1 << 4;

/// In the encoding only: the list of declared channels follows the bits.
const HAS_DECLARED: u8 = 1 << 5;

impl Channels {
    /// The protocol version that a cluster must use before these channels may be sent or written.
    pub(crate) fn min_protocol_version(&self) -> u16 {
        if self.has_declared() { crate::protocol::FAIR_SALES } else { crate::protocol::OLDEST }
    }

    /// The built-in channels.
    pub const ALL: Channels = Channels { bits: BUILT_IN, declared: None };

    /// The default for a new promotion: all built-in and all currently declared channels.
    pub fn by_default(declared: &[Channel]) -> Self {
        let all: Channels = Channel::ALL.iter().chain(declared).copied().collect();
        all.into_default()
    }

    /// Marks the set as the default, which applies when a request names no channels.
    #[must_use]
    pub fn into_default(mut self) -> Self {
        if self.has_declared() {
            self.bits |= BY_DEFAULT;
        }
        self
    }

    /// Whether the declared channels were included by default, because the request named none.
    pub fn is_declared_by_default(&self) -> bool {
        self.bits & BY_DEFAULT != 0
    }

    /// Whether two requests asked for the same channels. Two default sets always match, even if the
    /// cluster's declared channels changed between the requests.
    pub(crate) fn is_same_request(&self, other: &Channels) -> bool {
        let is_default = |set: &Channels| set.is_declared_by_default() || *set == Channels::ALL;
        is_default(self) && is_default(other) || self.iter().eq(other.iter())
    }

    #[inline]
    pub fn contains(&self, channel: Channel) -> bool {
        match &channel {
            Channel::Declared(name) => self.declared().contains(name),
            _ => channel.built_in_index().is_some_and(|index| self.bits & 1 << index != 0),
        }
    }

    /// Whether the set has a declared channel.
    pub fn has_declared(&self) -> bool {
        self.declared.is_some()
    }

    /// The built-in channels of the set, then the declared ones in alphabetical order.
    pub fn iter(&self) -> impl Iterator<Item = Channel> {
        let declared = self.declared().iter().copied().map(Channel::Declared);
        self.built_in().copied().chain(declared)
    }

    /// The names of the channels, in the order of [`Channels::iter`].
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let declared = self.declared().iter().map(DeclaredName::as_str);
        self.built_in().map(Channel::as_str).chain(declared)
    }

    fn built_in(&self) -> impl Iterator<Item = &Channel> {
        Channel::ALL.iter().filter(|channel| self.contains(**channel))
    }

    fn declared(&self) -> &[DeclaredName] {
        self.declared.as_deref().unwrap_or_default()
    }
}

impl FromIterator<Channel> for Channels {
    fn from_iter<I: IntoIterator<Item = Channel>>(channels: I) -> Self {
        let mut bits = 0;
        let mut declared = Vec::new();
        for channel in channels {
            bits |= channel.built_in_index().map_or(0, |index| 1 << index);
            if let Channel::Declared(name) = channel {
                declared.push(name);
            }
        }

        declared.sort_unstable();
        declared.dedup();
        let declared = (!declared.is_empty()).then(|| declared.into());
        Channels { bits, declared }
    }
}

impl Serialize for Channels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.declared() {
            [] => (self.bits,).serialize(serializer),
            declared => (self.bits | HAS_DECLARED, declared).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Channels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ChannelsVisitor;
        impl<'de> Visitor<'de> for ChannelsVisitor {
            type Value = Channels;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a set of channels")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Channels, A::Error> {
                let missing = |length| A::Error::invalid_length(length, &self);
                let bits: u8 = parts.next_element()?.ok_or_else(|| missing(0))?;
                let declared: Vec<DeclaredName> = match bits & HAS_DECLARED {
                    0 => Vec::new(),
                    _ => parts.next_element()?.ok_or_else(|| missing(1))?,
                };

                Ok(Channels {
                    bits: bits & !HAS_DECLARED,
                    ..declared.into_iter().map(Channel::Declared).collect()
                })
            }
        }

        deserializer.deserialize_tuple(2, ChannelsVisitor)
    }
}
