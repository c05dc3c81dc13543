//! Rewrites a node's error message so that it names the command's flags instead of JSON fields.
//!
//! Invariant: a field is replaced only by an argument that the command has. The error code, and
//! every word that the user typed, stay as they are.

use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use qiang_api::fields::Field;
use qiang_consumers::program::Failure;

/// Fields whose arguments have a different name. Flags that a [`Field`] declares are not listed.
const RENAMED: [(&str, &[&str]); 10] = [
    ("order_id", &["order"]),
    ("promotion_id", &["promotion"]),
    ("promotion_ids", &["promotions", "of"]),
    ("node_id", &["node"]),
    ("lost_nodes", &["lost-node"]),
    ("items", &["keep", "take"]),
    ("keys", &["key"]),
    ("sku_ids", &["sku", "skus"]),
    ("promotion_cents", &["price"]),
    ("original_cents", &["original-price"]),
];

/// The API's advice for a paid order.
const SEND_REFUND: &str = "send \"refund\": true";

/// Replacements for advice in API errors. Each entry has the text to replace, the flag to name
/// instead, and a prefix for that flag.
const ADVICE: [(&str, &str, &str); 3] = [
    (SEND_REFUND, "refund", "add "),
    ("?promotion_id=", "promotion", ""),
    ("the option wait", "wait", ""),
];

/// The error message for `failure`, in terms of the command line `arguments`.
pub(super) fn message(failure: &Failure, mut root: Command, arguments: &[OsString]) -> String {
    let text = failure.to_string();
    let is_code = |code: &str| code.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'_'));
    let from_node = text
        .strip_suffix(')')
        .and_then(|text| text.rsplit_once(" ("))
        .filter(|(_, code)| is_code(code));
    let (Some((detail, code)), Ok(matches)) = (from_node, root.try_get_matches_from_mut(arguments))
    else {
        return text;
    };

    // This refusal names a field of the promotion, and not one that the command has sent.
    if code == "sku_mismatch" {
        return text;
    }

    let mut command = &root;
    let mut matches = &matches;
    while let Some((name, inner)) = matches.subcommand() {
        command = command.find_subcommand(name).expect("clap has matched it");
        matches = inner;
    }
    let call = Call { command, matches, arguments };

    // The user wrote the field names in a JSON file, so they are not replaced.
    if call.argument(&["file"]).is_some_and(|file| call.is_given(file)) {
        return text;
    }
    format!("{} ({code})", call.rewrite(detail, code == "invalid_request"))
}

/// The subcommand that was run, and its arguments.
struct Call<'a> {
    command: &'a Command,
    matches: &'a ArgMatches,
    arguments: &'a [OsString],
}

impl Call<'_> {
    fn rewrite(&self, detail: &str, starts_with_field: bool) -> String {
        let mut out = String::new();
        let mut rest = detail.to_owned();
        if starts_with_field
            && let Some((field, what)) = detail.split_once(": ")
            && let Some(name) = self.name_of(field)
        {
            out = format!("{name}: ");
            what.clone_into(&mut rest);
        }

        if self.is_plain_cancel() {
            rest = rest.replace(SEND_REFUND, "use `qiang order refund`");
        }
        for (advice, flag, before) in ADVICE {
            if self.argument(&[flag]).is_some() {
                rest = rest.replace(advice, &format!("{before}--{flag}"));
            }
        }

        for piece in rest.split_inclusive(' ') {
            let word = piece.trim_end_matches([' ', ',', ':', ';']);
            let is_typed = |argument: &OsString| argument.to_string_lossy().contains(word);
            // Replace only names with an underscore. A name such as `title` may be a normal word.
            let is_field = word.contains('_') && !self.arguments.iter().any(is_typed);
            let name = if is_field { self.name_of(word) } else { None };
            out.push_str(name.as_deref().unwrap_or(word));
            out.push_str(&piece[word.len()..]);
        }
        out
    }

    /// Whether this is an `order cancel` that returns all units to stock, as `order refund` does.
    fn is_plain_cancel(&self) -> bool {
        let withholds = self.argument(&["no-restock", "missing"]);
        self.command.get_name() == "cancel" && withholds.is_some_and(|flag| !self.is_given(flag))
    }

    /// The argument that sets a field, such as `--per-pin` for `limits.per_pin`.
    fn name_of(&self, path: &str) -> Option<String> {
        let path = path.split('[').next()?;
        let path = path.trim_start_matches("limits.").trim_start_matches("price.");
        let flag = path.replace(['_', '.'], "-");

        let mut names: Vec<&str> = RENAMED
            .iter()
            .filter(|(field, _)| *field == path)
            .flat_map(|(_, names)| *names)
            .copied()
            .collect();
        names.push(&flag);
        for spec in Field::ALL.iter().map(|field| field.spec()) {
            let spec_path = spec.path.trim_start_matches("limits.");
            let is_within = spec_path == path || spec_path.split('.').next() == Some(path);
            if is_within {
                names.extend(spec.flag.map(|flag| flag.long));
            }
        }

        if let Some(argument) = self.argument(&names) {
            let positional = || Some(argument.get_value_names()?.first()?.to_string());
            return argument.get_long().map(|long| format!("--{long}")).or_else(positional);
        }

        match path.split_once('.')? {
            (keys @ ("keys" | "per_key"), key) => Some(format!("{} {key}", self.name_of(keys)?)),
            (parent, _) => self.name_of(parent),
        }
    }

    /// Finds an argument by any of `names`. Prefers one that the user gave, then the first.
    fn argument(&self, names: &[&str]) -> Option<&Arg> {
        let named = |name: &&str| {
            self.command
                .get_arguments()
                .find(|argument| argument.get_long().unwrap_or(argument.get_id().as_str()) == *name)
        };
        names.iter().filter_map(named).min_by_key(|argument| !self.is_given(argument))
    }

    fn is_given(&self, argument: &Arg) -> bool {
        self.matches.value_source(argument.get_id().as_str()) == Some(ValueSource::CommandLine)
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use qiang_api::Problem;
    use qiang_engine::Rejection;
    use qiang_engine::command::Code;

    use super::*;
    use crate::cli::Cli;

    const GRAB: &str = "grab --order o-1 --pin alice --ip ::1 A";

    fn printed(line: &str, problem: &Problem) -> String {
        let mut body = Vec::new();
        problem.write(&mut body);
        let arguments: Vec<OsString> = format!("qiang {line}").split(' ').map(Into::into).collect();
        message(&Failure::from_problem(problem.status(), &body), Cli::command(), &arguments)
    }

    #[test]
    fn an_invalid_field_is_named_by_its_argument() {
        for (line, field, name) in [
            ("promo update A --per-pin 1", "limits.per_pin", "--per-pin"),
            ("promo update A --price 1", "price.promotion_cents", "--price"),
            ("promo update A --waiting-list 1", "waiting_list.max", "--waiting-list"),
            ("promo update A --per-key card=1", "limits.per_key.card", "--per-key card"),
            ("promo create A --quantity 1 --skus a", "sku_ids[0]", "--skus"),
            ("promo create --file a.json", "limits.per_pin", "limits.per_pin"),
            ("order update o-1 --keep A:1", "items[1].promotion_id", "--keep"),
            ("promo update A --draw-at +1h", "draw", "--draw-at"),
            ("promo update A --limit-period-ms 1h", "limits.period_ms", "--limit-period-ms"),
            (GRAB, "items[0].quantity", "ITEM"),
            (GRAB, "keys.order", "--key order"),
            ("config set rate.attempts=0", "rate.attempts", "rate.attempts"),
        ] {
            let message = printed(line, &Problem::invalid(field, "is wrong"));
            assert_eq!(message, format!("{name}: is wrong (invalid_request)"));
        }
    }

    #[test]
    fn a_refusal_names_flags_but_keeps_ids_and_its_code() {
        for (line, code, expected) in [
            ("order cancel o-1", Code::OrderConfirmed, "use `qiang order refund`"),
            ("order get o-1", Code::AmbiguousOrder, "with --promotion (ambiguous_order)"),
            (GRAB, Code::DrawPending, "with --wait"),
            (
                "promo update per_pin --title a",
                Code::EndBeforeStart,
                "--ends-at: must be later than --starts-at",
            ),
            (
                "promo update per_pin --title a",
                Code::AlreadyStarted,
                "promotion per_pin: it has started: --starts-at can",
            ),
        ] {
            let rejection = Rejection::new(code, "per_pin".parse().ok());
            let message = printed(line, &rejection.into());
            assert!(message.contains(expected), "{message}");
        }
    }
}
