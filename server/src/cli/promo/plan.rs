//! The part of `qiang promo import --plan` that concerns the promotions without a row.
//!
//! Invariant: nothing is imported while there are leftovers and the user has not chosen what
//! becomes of them. A moved slot would otherwise sell twice.

use std::collections::HashSet;

use clap::Args;
use jiff::tz::TimeZone;
use qiang_api::reply::plan_view::{PlanAction, PlanActionResult, PlanPage};
use qiang_engine::ids::PlanName;
use qiang_programs::client::Client;
use qiang_programs::client::url::{url_encode, with_query};
use qiang_programs::program::Failure;
use qiang_programs::program::terminal::{print_stderr, printable};
use qiang_sheets::Sheet;
use qiang_sheets::cell::time::written;
use qiang_sheets::plan::{Leftover, Obstacle, Planned, SheetPlan, SkuCorrection};
use qiang_sheets::warnings::Warning;
use serde_json::json;

/// The promotions in one request. Grabs run between the requests.
const IDS_AT_ONCE: usize = 200;

/// What becomes of the coming and running sales that a plan's sheet no longer describes.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct LeftoverArgs {
    /// Discard the plan's coming sales without orders that the sheet no longer describes
    #[arg(long)]
    pub(super) prune: bool,
    /// Keep the plan's sales that the sheet no longer describes, and do not ask about them again
    ///
    /// With --prune, this keeps those that cannot be discarded.
    #[arg(long)]
    keep: bool,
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
    pub(super) fn is_chosen(self) -> bool {
        self.prune || self.keep
    }

    fn action(self, leftover: &Leftover) -> Option<PlanAction> {
        match leftover.obstacle {
            None if self.prune => Some(PlanAction::Prune),
            // Once its row is corrected, the next import can tell whether it is left over.
            Some(Obstacle::UnreadRow) => None,
            _ => self.keep.then_some(PlanAction::Keep),
        }
    }

    /// The ids of the leftovers that get this action.
    pub(super) fn ids(self, plan: Option<&SheetPlan>, action: PlanAction) -> Vec<&str> {
        plan.into_iter()
            .flat_map(|plan| &plan.leftovers)
            .filter(|leftover| self.action(leftover) == Some(action))
            .map(|leftover| leftover.promotion_id.as_str())
            .collect()
    }

    /// Takes back the warnings about overlaps with sales that are pruned.
    pub(super) fn drop_pruned_overlaps(self, sheet: &mut Sheet) {
        let pruned: HashSet<&str> =
            self.ids(sheet.plan.as_ref(), PlanAction::Prune).into_iter().collect();
        for row in &mut sheet.rows {
            row.overlaps.retain(|id| !pruned.contains(id.as_str()));
            if row.overlaps.is_empty() {
                row.warnings.retain(|warning| *warning != Warning::Overlaps);
            }
        }
    }

    /// Lists the old rows, the filtered sales and the leftovers on stderr. Fails if the user has
    /// yet to choose.
    pub(super) fn review(self, plan: &SheetPlan, zone: &TimeZone) -> Result<(), Failure> {
        if !plan.old_rows.is_empty() {
            print_stderr(format_args!(
                "warning: the rows with these numbers have no year, and are read as past and \
                 ignored: {}. If one is a coming sale, write its year",
                plan.old_rows.join(", ")
            ));
        }

        if !plan.filtered_sales.is_empty() {
            print_stderr(printable(&format!(
                "warning: sales that stay on, although their rows are filtered out: {}. If one \
                 must not sell, run qiang promo stop ID",
                plan.filtered_sales.join(", ")
            )));
        }

        for leftover in &plan.leftovers {
            let start = leftover
                .starts_at
                .map(|at| written(at.timestamp(), zone))
                .map_or_default(|at| format!(" ({at})"));
            let fate = match (self.action(leftover), leftover.obstacle) {
                (Some(PlanAction::Prune), _) => ", to be discarded".to_owned(),
                (Some(_), _) => ", to be kept".to_owned(),
                (None, Some(obstacle)) => format!(", stays as it is because it {obstacle}"),
                (None, None) => String::new(),
            };

            let id = printable(&leftover.promotion_id);
            print_stderr(format_args!("no longer in the sheet: {id}{start}{fate}"));
            warn_of_double_stock(leftover);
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
            let ids = self.ids(Some(plan), action);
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

/// Warns if a new row may be this leftover with a corrected SKU.
fn warn_of_double_stock(leftover: &Leftover) {
    let (next_step, after_creation) = match leftover.sku_correction {
        None => return,
        Some(SkuCorrection::Update) => (
            "then import the sheet",
            ", and keep the old SKU in the sheet. If the row has other slots, stop their new sales too",
        ),
        Some(SkuCorrection::UpdateAndRestore) => {
            ("keep the old SKU in the sheet", ". If the row has other slots, do the same for each")
        }
    };

    let id = &leftover.promotion_id;
    let new_id = leftover.corrected_id.as_deref();
    let new_sale = new_id.map_or("a new sale".to_owned(), |id| format!("the new sale {id}"));
    let new_id = new_id.unwrap_or("NEW_ID");
    print_stderr(printable(&format!(
        "warning: {new_sale} may be {id} with a corrected SKU. If so, the stock would double, also \
         with --prune: run qiang promo update {id} --skus NEW_SKU, and {next_step}. If this import \
         creates the new sale, first run qiang promo stop {new_id}{after_creation}. The next \
         import then needs --keep"
    )));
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
