//! Parses the names of sales channels.
//!
//! Invariant: every channel that reaches the engine is either built in, or declared in this node's
//! copy of the cluster configuration. The exception is a grab that is flagged as having an unknown
//! channel.

use std::fmt;

use qiang_engine::limits::DECLARED_CHANNELS_MAX;
use qiang_engine::promotion::{Channel, Channels};
use serde::Deserialize;
use serde::de::{Deserializer, Error, Visitor};

use super::json::List;
use crate::Problem;

/// Provides the channels that the cluster configuration declares. It is never called for a grab on
/// a built-in channel.
pub trait DeclaredChannels {
    fn declared_channels(&self) -> Vec<Channel>;

    /// Whether a grab on any other channel goes to the engine, which accepts it only as a retry.
    fn recognises_retries(&self) -> bool {
        false
    }
}

impl DeclaredChannels for Vec<Channel> {
    fn declared_channels(&self) -> Vec<Channel> {
        self.clone()
    }
}

/// Checks that a channel is built in or declared.
///
/// # Errors
/// 400 `invalid_request` for `field`, listing the valid channels.
pub(super) fn check_channel(
    field: &str,
    channel: &Channel,
    declared: &dyn DeclaredChannels,
) -> Result<(), Problem> {
    if !channel.is_declared() {
        return Ok(());
    }

    let declared = declared.declared_channels();
    if declared.contains(channel) {
        return Ok(());
    }

    let known = Channel::ALL.iter().chain(&declared).map(Channel::as_str);
    let what = format!(
        "{:?} is not one of {}: declare further channels in `channels` of the cluster's configuration",
        channel.as_str(),
        known.collect::<Vec<_>>().join(", ")
    );
    Err(Problem::invalid(field, &what))
}

/// A well-formed channel name, which may still be undeclared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ChannelName(pub(super) Channel);

impl<'de> Deserialize<'de> for ChannelName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ChannelVisitor;
        impl Visitor<'_> for ChannelVisitor {
            type Value = ChannelName;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(r#"one of "app", "wechat", "qq", "web", or a declared channel"#)
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<ChannelName, E> {
                let invalid = |_| E::invalid_value(serde::de::Unexpected::Str(text), &self);
                text.parse().map(ChannelName).map_err(invalid)
            }
        }

        deserializer.deserialize_str(ChannelVisitor)
    }
}

/// A non-empty list of channels, without duplicates.
#[derive(Debug, Clone)]
pub(super) struct ChannelList(Vec<Channel>);

impl<'de> Deserialize<'de> for ChannelList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        const MAX: usize = Channel::ALL.len() + DECLARED_CHANNELS_MAX;
        let names = List::<ChannelName, 1, MAX>::deserialize(deserializer)?.0;
        let channels: Vec<Channel> = names.into_iter().map(|name| name.0).collect();

        for (at, channel) in channels.iter().enumerate() {
            if channels[..at].contains(channel) {
                let name = channel.as_str();
                return Err(D::Error::custom(format_args!("{name:?} is given twice")));
            }
        }

        Ok(ChannelList(channels))
    }
}

impl ChannelList {
    /// The channels of the field `channels`.
    ///
    /// # Errors
    /// 400 `invalid_request`, naming the first channel that is not declared.
    pub(super) fn checked(self, declared: &dyn DeclaredChannels) -> Result<Channels, Problem> {
        for (at, channel) in self.0.iter().enumerate() {
            check_channel(&format!("channels[{at}]"), channel, declared)?;
        }
        Ok(self.unchecked())
    }

    /// Returns the channels without checking that they are declared. This is for stored terms,
    /// whose channels stay valid even if the configuration no longer declares them.
    pub(super) fn unchecked(self) -> Channels {
        self.0.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::json::parse;

    #[test]
    fn a_channel_must_be_a_well_formed_string() {
        let parse = |body: &str| parse::<ChannelName>(body.as_bytes()).ok();
        assert_eq!(parse("\"qq\""), Some(ChannelName(Channel::Qq)));
        for wrong in ["\"APP\"", "\"\"", "\"a b\"", "{\"app\":null}", "null", "1"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
