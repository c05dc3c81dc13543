//! The part of `qiang promo import --plan` that concerns the promotions without a row.
//!
//! Invariant: nothing is imported while there are leftovers and the user has not chosen what
//! becomes of them. A moved slot would otherwise sell twice.

use clap::Args;
use jiff::SignedDuration;
use jiff::tz::TimeZone;
use qiang_api::reply::plan_view::{PlanAction, PlanActionResult, PlanPage};
use qiang_consumers::client::Client;
use qiang_consumers::client::url::{url_encode, with_query};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable};
use qiang_engine::ids::PlanName;
use qiang_sheets::cell::time::written;
use qiang_sheets::plan::{KeepReason, Leftover, Planned, SheetPlan};
use serde_json::json;

use super::import_report::{LISTED_MAX, listed};

/// The promotions in one request. Grabs run between the requests.
const IDS_AT_ONCE: usize = 200;

/// What becomes of the coming and running sales that a plan's sheet no longer describes.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct LeftoverArgs {
    /// Discard the plan's coming sales without orders that the sheet no longer describes
    #[arg(long)]
    pub(super) prune: bool,
    /// Keep the sales whose rows are removed or filtered out; a plan does not ask about them again
    ///
    /// A new row with the SKU of such a sale is then a question only if their days overlap. With
    /// --prune, this keeps those that cannot be discarded.
    #[arg(long)]
    pub(super) keep: bool,
}

fn path_of(plan: &PlanName) -> String {
    format!("/v1/plans/{}", url_encode(plan.as_str()))
}

/// Reads all pages of a plan.
pub(super) async fn read(plan: &PlanName, client: &Client) -> Result<Planned, Failure> {
    let mut planned = Planned::new();
    let mut after = None;
    loop {
        let path = with_query(&path_of(plan), &[("after", after)]);
        let PlanPage { promotions, next } = client.get(&path).await?.read()?;
        planned.extend(promotions.into_iter().map(|sale| (sale.promotion_id.clone(), sale)));
        if next.is_none() {
            return Ok(planned);
        }
        after = next;
    }
}

impl LeftoverArgs {
    fn is_chosen(self) -> bool {
        self.prune || self.keep
    }

    fn action(self, leftover: &Leftover) -> Option<PlanAction> {
        match leftover.keep_reason {
            None if self.prune => Some(PlanAction::Prune),
            // Once its row is corrected, the next import can tell whether it is left over.
            Some(KeepReason::UnreadRow) => None,
            _ => self.keep.then_some(PlanAction::Keep),
        }
    }

    /// The ids of the sales that get this action. One whose row is filtered out is never pruned,
    /// because the filter may only select one store's rows.
    pub(super) fn ids(self, plan: &SheetPlan, action: PlanAction) -> Vec<&str> {
        let mut ids: Vec<&str> = plan
            .leftovers
            .iter()
            .filter(|leftover| self.action(leftover) == Some(action))
            .map(|leftover| leftover.promotion_id.as_str())
            .collect();

        if self.keep && action == PlanAction::Keep {
            ids.extend(plan.filtered_sales.iter().map(String::as_str));
        }
        ids
    }

    /// Lists the old rows, the kept sales, the leftovers and their likely cause on stderr. Fails if
    /// the user has yet to choose.
    pub(super) fn review(self, plan: &SheetPlan, zone: &TimeZone) -> Result<(), Failure> {
        if !plan.old_rows.is_empty() {
            print_stderr(format_args!(
                "warning: the rows with these numbers have no year, and are read as past and \
                 ignored: {}. If one is a coming sale, write its year",
                plan.old_rows.join(", ")
            ));
        }

        if !plan.kept_sales.is_empty() {
            let ids = listed(plan.kept_sales.clone());
            print_stderr(printable(&format!("kept sales that stay on without a row: {ids}")));
        }

        for leftover in plan.leftovers.iter().take(LISTED_MAX) {
            let start = leftover
                .starts_at
                .map(|at| written(at.timestamp(), zone))
                .map_or_default(|at| format!(" ({at})"));
            let fate = match (self.action(leftover), leftover.keep_reason) {
                (Some(PlanAction::Prune), _) => ", to be discarded".to_owned(),
                (Some(_), _) => ", to be kept".to_owned(),
                (None, Some(keep_reason)) => format!(", stays as it is because it {keep_reason}"),
                (None, None) => String::new(),
            };

            let id = printable(&leftover.promotion_id);
            print_stderr(format_args!("no longer in the sheet: {id}{start}{fate}"));
        }
        if plan.leftovers.len() > LISTED_MAX {
            let more = plan.leftovers.len() - LISTED_MAX;
            let pruned = self.ids(plan, PlanAction::Prune).len();
            print_stderr(format_args!(
                "and {more} more; of all these, {pruned} are to be discarded"
            ));
        }

        if let Some(minutes) = plan.shift_minutes {
            let hours = SignedDuration::from_mins(minutes.abs());
            let direction = if minutes < 0 { "earlier" } else { "later" };
            print_stderr(format_args!(
                "warning: the sheet's starts are about {hours:#} {direction} than at the plan's \
                 last import: check the time zone"
            ));
        }

        if plan.leftovers.is_empty() || self.is_chosen() {
            return Ok(());
        }
        Err(Failure::Refused(format!(
            "nothing is imported, because the sheet no longer describes {} of the plan's sales: \
             add --prune to discard the coming ones, or --keep to keep them",
            plan.leftovers.len()
        )))
    }

    /// Prunes and keeps the leftovers, stores the new year marks, and forgets what is obsolete.
    pub(super) async fn apply(self, plan: &SheetPlan, client: &Client) -> Result<(), Failure> {
        for (action, done) in [(PlanAction::Prune, "discarded"), (PlanAction::Keep, "kept")] {
            let ids = self.ids(plan, action);
            let skipped = act(&plan.name, action, &ids, client).await?;

            for id in &skipped {
                let id = printable(id);
                print_stderr(format_args!(
                    "warning: {id} is not {done}: it is in use, or has just changed"
                ));
            }
            if !ids.is_empty() {
                print_stderr(format_args!("{} {done}", ids.len().saturating_sub(skipped.len())));
            }
        }

        let years: Vec<&str> = plan.new_years.iter().map(String::as_str).collect();
        act(&plan.name, PlanAction::Remember, &years, client).await?;

        let obsolete: Vec<&str> = plan.obsolete.iter().map(String::as_str).collect();
        act(&plan.name, PlanAction::Forget, &obsolete, client).await.map(drop)
    }
}

/// Returns the ids that the node has skipped.
async fn act(
    plan: &PlanName,
    action: PlanAction,
    ids: &[&str],
    client: &Client,
) -> Result<Vec<String>, Failure> {
    let mut skipped = Vec::new();
    for ids in ids.chunks(IDS_AT_ONCE) {
        let body = json!({"action": action, "promotion_ids": ids});
        let result: PlanActionResult = client.post(&path_of(plan), Some(&body)).await?.read()?;
        skipped.extend(result.skipped);
    }
    Ok(skipped)
}
