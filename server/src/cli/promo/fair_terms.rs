//! The flags of `qiang promo create` and `update` for fair sales: waiting list, draw, pools, and
//! limits by key, period and caller.
//!
//! Invariant: the JSON has only the given flags, so it can be used as a merge patch.

use std::str::FromStr;

use clap::Args;
use qiang_engine::PromotionId;
use serde_json::{Value, json};

use crate::cli::values::{LimitArg, TimeArg};

#[derive(Debug, Args)]
pub(super) struct FairTermsArgs {
    /// Keep a waiting list of at most this many orders, or none
    #[arg(long, value_name = "ORDERS")]
    waiting_list: Option<LimitArg>,
    /// Grant nothing until a draw among the waiting orders at this time; a draw can be added only
    /// at creation, and needs a waiting list
    #[arg(long, value_name = "TIME")]
    draw_at: Option<TimeArg>,
    /// A promotion whose stock and limits this one shares; can be repeated, up to four times
    #[arg(long = "pool", value_name = "PROMOTION_ID")]
    pools: Vec<PromotionId>,
    /// Remove all pools
    #[arg(long, conflicts_with = "pools")]
    no_pools: bool,
    /// Maximum units per value of a grab's key, such as card=1 or card=none; can be repeated
    #[arg(long, value_name = "NAME=UNITS")]
    per_key: Vec<KeyLimitArg>,
    /// The limits per pin, IP address and key count only the grants of this period, or none
    #[arg(long, value_name = "MS")]
    limit_period_ms: Option<LimitArg>,
    /// A buyer's own cancel of an unpaid order counts for --unpaid-per-pin too
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    unpaid_counts_cancels: Option<bool>,
    /// Rate limit: grab attempts accepted per window from one pin, or none
    #[arg(long, value_name = "COUNT")]
    rate_per_pin: Option<LimitArg>,
    /// Rate limit: grab attempts accepted per window from one IP address, or none
    #[arg(long, value_name = "COUNT")]
    rate_per_ip: Option<LimitArg>,
}

/// The limit of a key, written `card=1` or `card=none`.
#[derive(Debug, Clone)]
struct KeyLimitArg(String, LimitArg);

impl FromStr for KeyLimitArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, units) = text
            .split_once('=')
            .ok_or("write NAME=UNITS, such as card=1")?;
        Ok(KeyLimitArg(name.to_owned(), units.parse()?))
    }
}

impl FairTermsArgs {
    /// The given flags, as fields of a promotion.
    pub(super) fn to_json(&self) -> Value {
        let mut body = json!({});
        if let Some(orders) = self.waiting_list {
            body["waiting_list"] = json!(orders.units().map(|max| json!({"max": max})));
        }
        if let Some(at) = self.draw_at {
            body["draw"] = json!({"at": at.to_json()});
        }
        if self.no_pools || !self.pools.is_empty() {
            body["pools"] = json!(self.pools);
        }
        for KeyLimitArg(name, limit) in &self.per_key {
            body["limits"]["per_key"][name] = json!(limit.units());
        }
        if let Some(counts) = self.unpaid_counts_cancels {
            body["limits"]["unpaid_counts_cancels"] = json!(counts);
        }
        for (object, field, limit) in [
            ("limits", "period_ms", self.limit_period_ms),
            ("rate", "per_pin", self.rate_per_pin),
            ("rate", "per_ip", self.rate_per_ip),
        ] {
            if let Some(limit) = limit {
                body[object][field] = json!(limit.units());
            }
        }
        body
    }
}
