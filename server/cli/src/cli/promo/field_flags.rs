//! The flags that are generated from the table of promotion fields, and their values as JSON.
//!
//! Invariant: the JSON has only the given flags, so it can be used as a merge patch.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use qiang_api::fields::{Field, Flag, Form, Spec, collapse_removals};
use qiang_api::units;
use qiang_engine::ids::check_id;
use qiang_engine::promotion::Channel;
use serde_json::{Value, json};

use super::terms::merged;
use crate::cli::values::TimeArg;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The fields that `promo update` cannot set.
const FIXED: [Field; 2] = [Field::Quantity, Field::Kind];

/// The given flags as a request body: for `promo create` if `IS_NEW`, otherwise for `promo update`.
#[derive(Debug)]
pub(super) struct FieldFlags<const IS_NEW: bool>(pub(super) Value);

impl<const IS_NEW: bool> FieldFlags<IS_NEW> {
    fn all() -> impl Iterator<Item = (Field, Flag)> {
        Field::ALL
            .iter()
            .copied()
            .filter(|field| IS_NEW || !FIXED.contains(field))
            .filter_map(|field| Some((field, field.spec().flag?)))
    }
}

impl<const IS_NEW: bool> Args for FieldFlags<IS_NEW> {
    fn augment_args(command: Command) -> Command {
        command.args(Self::all().map(|(field, flag)| arg(field, flag)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const IS_NEW: bool> FromArgMatches for FieldFlags<IS_NEW> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut body = json!({});
        for (field, _) in Self::all() {
            let Some(values) = matches.get_many::<Value>(field.name()) else {
                continue;
            };
            let value = match field.spec().form {
                Form::Ids(_) | Form::Channels => values.cloned().collect(),
                _ => values.fold(json!({}), merged),
            };
            field.set(&mut body, value);
        }

        collapse_removals(&mut body);
        Ok(FieldFlags(body))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// The argument for a flag. Its id is the name of its field.
fn arg(field: Field, flag: Flag) -> Arg {
    let arg = Arg::new(field.name())
        .long(flag.long)
        .value_name(flag.value_name)
        .help(flag.help)
        .value_parser(move |text: &str| parse(field.spec(), text));

    match (field, field.spec().form) {
        (Field::Quantity, _) => arg.required_unless_present_any(["file", "like"]),
        (Field::RateAttempts, _) => arg.requires(Field::RateWindow.name()),
        (Field::RateWindow, _) => arg.requires("rates"),
        (_, Form::Channels) => arg.action(ArgAction::Append).value_delimiter(','),
        (_, Form::Ids(_) | Form::KeyLimits) => arg.action(ArgAction::Append),
        (_, Form::YesOrNo) => {
            arg.num_args(0..=1).require_equals(true).default_missing_value("true")
        }
        _ => arg,
    }
}

/// Parses one value of a flag.
fn parse(spec: &Spec, text: &str) -> Result<Value, String> {
    // The numbers inside `limits`, `rate` and `waiting_list` are optional, except a rate's window.
    let is_optional = spec.path.contains('.') && spec.name != Field::RateWindow.name();
    Ok(match (spec.form, spec.form.range()) {
        (Form::KeyLimits, Some(range)) => {
            let (name, units) = text.split_once('=').ok_or("write NAME=UNITS, such as card=1")?;
            let units = if units == "none" { None } else { Some(number(units, &range)?) };
            json!({name: units})
        }

        (_, Some(_)) if is_optional && text == "none" => Value::Null,

        (Form::Duration(max), Some(range)) => {
            let ms = units::duration_in(text, Duration::from_millis(1))?.as_millis();
            let ms = u64::try_from(ms).ok().filter(|ms| range.contains(ms));
            let days = max / DAY_MS;
            json!(ms.ok_or_else(|| format!("write a duration from 1ms to {days}d"))?)
        }

        (_, Some(range)) if is_optional && text == "0" && !range.contains(&0) => {
            return Err("a limit is at least 1; `none` removes it".to_owned());
        }
        (_, Some(range)) => number(text, &range)?.into(),

        (Form::Time, _) => text.parse::<TimeArg>()?.to_json(),
        (Form::YesOrNo, _) => json!(text.parse::<bool>().or(Err("write true or false"))?),
        (Form::Channels, _) => {
            let channel = text.parse::<Channel>().map_err(|error| error.to_string())?;
            channel.as_str().into()
        }
        (Form::Ids(_), _) => {
            check_id(text).map_err(|error| format!("the id {error}"))?;
            text.into()
        }
        _ => text.into(),
    })
}

fn number(text: &str, range: &RangeInclusive<u64>) -> Result<u64, String> {
    text.parse()
        .ok()
        .filter(|number| range.contains(number))
        .ok_or_else(|| format!("write a number from {} to {}", range.start(), range.end()))
}
