//! Parses a grab from command arguments, for protocols without JSON. Each argument has the same
//! meaning as the JSON field of the same name, and errors use that name.

use std::str::FromStr;

use qiang_engine::command::Grab;
use qiang_engine::ids::IdError;
use qiang_engine::limits::{ITEMS_MAX, QUANTITY_MAX};
use qiang_engine::order::Item;

use super::{ChannelName, DeclaredChannels, GrabBody, ItemsBody, grab_of};
use crate::Problem;
use crate::request::keys::KeysBody;

/// The fields of a grab other than its items.
pub struct GrabFields<'a> {
    pub order_id: &'a [u8],
    pub pin: &'a [u8],
    pub ip: &'a [u8],
    pub channel: &'a [u8],
    pub wait: bool,
    pub keys: KeysBody,
}

/// Parses one grab. `items` are pairs of promotion id and quantity.
///
/// # Errors
/// 400 `invalid_request`, naming the invalid field.
pub fn parse_grab_fields<'a>(
    args: GrabFields<'a>,
    items: impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])>,
    declared: &dyn DeclaredChannels,
) -> Result<Grab, Problem> {
    let ip = utf8_arg("ip", args.ip)?;
    let channel = utf8_arg("channel", args.channel)?.parse();

    let invalid = |field, what: &str| Problem::invalid(field, what);
    if items.len() == 0 || items.len() > ITEMS_MAX {
        let what = format!("a grab needs 1 to {ITEMS_MAX} items, each a promotion and a quantity");
        return Err(invalid("items", &what));
    }

    let body = GrabBody {
        order_id: parse_id_arg("order_id", args.order_id)?,
        pin: parse_id_arg("pin", args.pin)?,
        ip: ip.parse().map_err(|_| invalid("ip", "is not an IP address"))?,
        channel: channel.map(ChannelName).map_err(|_| {
            invalid("channel", "must be one of app, wechat, qq, web, or a declared channel")
        })?,
        items: ItemsBody {
            items: items.enumerate().map(item_of).collect::<Result<_, _>>()?,
            ..ItemsBody::default()
        },
        wait: args.wait,
        keys: args.keys,
        replace: false,
        revision: None,
    };
    grab_of(body, declared)
}

fn item_of((at, (promotion_id, quantity)): (usize, (&[u8], &[u8]))) -> Result<Item, Problem> {
    let quantity = str::from_utf8(quantity)
        .ok()
        .and_then(|quantity| quantity.parse().ok())
        .filter(|quantity| (1..=QUANTITY_MAX).contains(&u64::from(*quantity)));

    Ok(Item {
        // The field path is formatted only if the id is invalid.
        promotion_id: parse_id_arg("promotion_id", promotion_id)
            .or_else(|_| parse_id_arg(&format!("items[{at}].promotion_id"), promotion_id))?,
        quantity: quantity.ok_or_else(|| {
            let what = format!("must be a whole number from 1 to {QUANTITY_MAX}");
            Problem::invalid(&format!("items[{at}].quantity"), &what)
        })?,
    })
}

/// Parses an argument as an id.
///
/// # Errors
/// 400 `invalid_request`, naming the field.
pub fn parse_id_arg<T: FromStr<Err = IdError>>(name: &str, arg: &[u8]) -> Result<T, Problem> {
    utf8_arg(name, arg)?
        .parse()
        .map_err(|error: IdError| Problem::invalid(name, &error.to_string()))
}

fn utf8_arg<'a>(name: &str, arg: &'a [u8]) -> Result<&'a str, Problem> {
    str::from_utf8(arg).map_err(|_| Problem::invalid(name, "is not UTF-8"))
}
