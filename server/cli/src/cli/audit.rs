//! `qiang audit`: prints the audit trail, with one row for each changed value.

use clap::Args;
use qiang_api::reply::audit_view::{AuditEntryJson, AuditPage, FieldChange};
use qiang_consumers::client::url::with_query;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{cell, print_stderr};
use qiang_engine::{OrderId, PromotionId};
use serde_json::{Value, json};

use super::Session;
use super::cells::{field_cell, local_time, shown};

const PAGE_ENTRIES_MAX: u64 = 1000;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  qiang audit --promotion A\n  \
    qiang audit --by li.lei --action order.refunded\n  \
    qiang audit --action config,cluster --newest-first --limit 10\n\n\
    With -o json, each record is one line. Resuming with --after CURSOR neither skips nor repeats a record.")]
pub(crate) struct AuditArgs {
    /// Only records of this promotion and of its orders
    #[arg(long, value_name = "PROMOTION_ID")]
    promotion: Option<PromotionId>,
    /// Only records of this order
    #[arg(long, value_name = "ORDER_ID")]
    order: Option<OrderId>,
    /// Only changes made with a token of this name
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
    /// Only these actions, such as order.refunded, or families of actions, such as cluster
    #[arg(long, value_name = "ACTION,…", value_delimiter = ',')]
    action: Vec<String>,
    /// Only records after this cursor
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    /// Print at most this many records
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Start with the newest record
    #[arg(long)]
    newest_first: bool,
}

pub(crate) async fn run(args: AuditArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;

    let mut after = args.after.clone();
    let mut remaining = args.limit.unwrap_or(u64::MAX);
    let mut rows = Vec::new();
    let mut is_stale = false;
    while remaining > 0 {
        let page: AuditPage = client.get(&args.path(after, remaining)).await?.read()?;
        for entry in &page.entries {
            if out.is_json() {
                out.json_line(entry.get())?;
            } else {
                rows.extend(rows_of(&client.read_line(entry.get())?));
            }
        }

        is_stale |= page.stale;
        remaining = remaining.saturating_sub(page.entries.len() as u64);
        after = page.next;
        if after.is_none() {
            break;
        }
    }

    if is_stale {
        print_stderr(format_args!(
            "the node could not catch up with the leader, so the newest records may be missing"
        ));
    }

    if out.is_json() {
        return Ok(());
    }
    out.table(&["AT", "BY", "ACTION", "SUBJECT", "CHANGE"], &rows)
}

impl AuditArgs {
    fn path(&self, after: Option<String>, limit: u64) -> String {
        let mut parameters = vec![
            ("promotion_id", self.promotion.as_ref().map(ToString::to_string)),
            ("order_id", self.order.as_ref().map(ToString::to_string)),
            ("by", self.by.clone()),
            ("order", self.newest_first.then(|| "desc".to_owned())),
            ("after", after),
            ("limit", Some(limit.min(PAGE_ENTRIES_MAX).to_string())),
        ];
        parameters.extend(self.action.iter().cloned().map(|action| ("action", Some(action))));
        with_query("/v1/audit", &parameters)
    }
}

/// The rows of one record. Only the first row shows the time, the token, the action and the
/// subject.
fn rows_of(entry: &AuditEntryJson) -> Vec<Vec<String>> {
    let mut head = vec![
        local_time(entry.at),
        shown(&entry.by),
        shown(&entry.action),
        subject_of(&entry.subject),
    ];

    let change = |FieldChange { field, old, new }: &FieldChange| {
        let [old, new] = [old, new].map(|value| field_cell(field, value));
        format!("{}: {old} → {new}", shown(field))
    };
    // A new promotion has empty lists, which are not worth a row.
    let is_empty = |change: &FieldChange| change.old.is_null() && change.new == json!([]);
    let mut details: Vec<String> =
        entry.changes.iter().filter(|change| !is_empty(change)).map(change).collect();
    details.extend(details_of(&entry.subject));
    if details.is_empty() {
        details.push(String::new());
    }

    let row = |detail| {
        let mut row = std::mem::replace(&mut head, vec![String::new(); 4]);
        row.push(detail);
        row
    };
    details.into_iter().map(row).collect()
}

fn subject_of(entry: &Value) -> String {
    let subjects = [
        ("promotion_id", ""),
        ("order_id", ""),
        ("node_id", "node "),
        ("dc", "dc "),
        ("version", "version "),
        ("generation", "generation "),
    ];
    subjects
        .into_iter()
        .find(|(field, _)| !entry[field].is_null())
        .map_or_else(String::new, |(field, label)| format!("{label}{}", cell(&entry[field])))
}

fn details_of(entry: &Value) -> Vec<String> {
    let mut details = Vec::new();
    let released = entry["released"].as_object().into_iter().flatten();
    details.extend(released.map(|(name, count)| format!("released.{name}: {}", cell(count))));
    let erased = entry["order_ids"].as_array().into_iter().flatten();
    details.extend(erased.map(|order_id| format!("order {}", cell(order_id))));
    let stopped = entry["stopped_generations"].as_array().into_iter().flatten();
    details.extend(stopped.map(|id| format!("stopped generation {}", cell(id))));

    for (field, value) in
        [("done", true), ("handed_over", true), ("restocked", false), ("force", true)]
    {
        if entry[field] == value {
            details.push(format!("{field}: {value}"));
        }
    }
    details
}
