//! `qiang raft take-over`: decides that this generation sells, and ends its wait.
//!
//! Invariant: buyers get in only after a prompt that has said so.

use std::collections::BTreeSet;
use std::iter::once;

use qiang_api::reply::cluster_view::ClusterView;
use qiang_api::reply::generation_view::{GenerationView, OtherGenerationView, StandingView};
use qiang_api::reply::promotion_view::PromotionJson;
use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable};
use qiang_engine::PromotionId;

use super::generations::{awaits_generation, name_of};
use crate::cli::Session;
use crate::cli::cells::local_time;
use crate::cli::promo::list::all_promotions;
use crate::cli::values::Prompt;

/// The prompt on a replacement, which cannot know what the other side has sold.
const REPLACED_LOSE: &str = "The cluster that this one replaces will stop when the two meet, however many orders it has. \
    If it is still selling, every change that it has accepted since the backup or the recovery is discarded, \
    including paid orders, and those units are sold again. So first make sure that buyers reach only this cluster, \
    and recover the paid orders that it lacks. If the old cluster was itself recovered or restored after the two \
    parted, it can still win when they first meet. In that case, run this command again afterwards.";

/// The prompt on a side that has lost. It refuses a recovery until it has won.
const RECOVER_AFTERWARDS: &str = "This side sells at once, although it may lack paid orders. So keep buyers out first. \
    After the take-over, hold expiry, recover those orders, and only then let buyers in.";

/// What a take-over does on the responding node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// It waits and has lost. It wins, so that it can recover its orders, and keeps waiting.
    Win,
    /// It waits, and begins its sales.
    LetBuyersIn,
    /// It has lost, and resumes its sales.
    SellInstead,
    /// It sells, and makes sure that the cluster that it replaces will lose.
    KeepSelling,
}

impl Step {
    /// `None` if there is nothing to take over from.
    fn of(view: &ClusterView) -> Option<Self> {
        let is_fenced = view.node(view.told_by)?.fenced.is_some();
        let has_lost = is_fenced && !view.other_generations.is_empty();
        match (view.awaits_take_over(), has_lost) {
            (true, true) => Some(Self::Win),
            (true, false) => Some(Self::LetBuyersIn),
            (false, true) => Some(Self::SellInstead),
            (false, false) => view.replacement.map(|_| Self::KeepSelling),
        }
    }

    fn question(self) -> &'static str {
        match self {
            Self::Win => "It may lack paid ones, so buyers stay out for now. Make it the winner?",
            Self::LetBuyersIn => "Let buyers in?",
            Self::SellInstead => "Sell here instead?",
            Self::KeepSelling => "Keep selling here?",
        }
    }
}

pub(super) async fn run(session: &mut Session) -> Result<(), Failure> {
    let Session { client, prompt, out } = session;
    client.require_one_node("qiang raft take-over")?;

    let view = client.cluster(true).await?;
    if awaits_generation(&view) {
        return Err(Failure::Refused(format!(
            "node {} does not know its generation yet: try again, and see `qiang status` if that persists",
            view.told_by
        )));
    }
    let Some(step) = Step::of(&view) else {
        return Err(Failure::Refused(format!(
            "no other generation keeps node {} from selling, and its cluster replaces none, so nothing is reversed",
            view.told_by
        )));
    };

    let question = confirmation_text(&view, step);
    if step == Step::LetBuyersIn {
        confirm_unfinished_sales(&question, client, *prompt).await?;
    } else {
        prompt.confirm(&question)?;
    }

    let path = match step {
        Step::Win => "/v1/cluster/take-over?keep_waiting=true",
        _ => "/v1/cluster/take-over",
    };
    let response = client.post(path, None).await?;
    if out.is_json() {
        return out.json(response.text()?);
    }

    // The generation may have lost during the prompt, so the step does not tell the result.
    let generation: GenerationView = response.read()?;
    let result = if client.cluster(true).await?.awaits_take_over() {
        "has won, and still keeps buyers out: recover its paid orders, and then run this command again"
    } else {
        "sells"
    };
    out.text(&format!(
        "generation {} {result}. The nodes of the other side stop as soon as they reach one of its nodes",
        printable(&generation.id)
    ))
}

/// Names the sales that the take-over leaves unfinished, and asks. A script with `--yes` sees them
/// too. Asks again if a further sale has ended during the prompt.
async fn confirm_unfinished_sales(
    question: &str,
    client: &Client,
    prompt: Prompt,
) -> Result<(), Failure> {
    let mut shown = unfinished_sales(client).await?;
    loop {
        shown.iter().for_each(print_stderr);
        prompt.confirm(question)?;

        let current = unfinished_sales(client).await?;
        if current.is_subset(&shown) {
            return Ok(());
        }
        shown = current;
    }
}

/// A warning for each sale whose waiting orders or draw the take-over would give up.
async fn unfinished_sales(client: &Client) -> Result<BTreeSet<String>, Failure> {
    let sales = all_promotions(client).await?;
    let ended: BTreeSet<&str> =
        sales.iter().filter(|sale| sale.state == "ended").map(|sale| &*sale.promotion_id).collect();
    Ok(sales.iter().filter_map(|sale| unfinished(sale, &ended)).collect())
}

/// What `sale` loses when the `ended` sales are closed. `None` if it loses nothing.
fn unfinished(sale: &PromotionJson<'_>, ended: &BTreeSet<&str>) -> Option<String> {
    let pools = sale.terms.pools.iter().map(PromotionId::as_str);
    let source = once(&*sale.promotion_id).chain(pools).find(|id| ended.contains(id))?;

    let waiting = sale.waiting.unwrap_or(0);
    let has_pending_draw = sale.terms.draw.as_ref().is_some_and(|draw| draw.seed.is_none());
    let has_run_out = sale.state == "ended" && sale.called_off_at.is_none();
    let loss = match (has_pending_draw, waiting) {
        (true, 1..) => format!("cancels its draw (entrants: {waiting})"),
        (false, 1..) => format!("dismisses its waiting list (orders: {waiting})"),
        // A view does not say whether this sale was closed before the wait.
        (true, 0) if has_run_out => "holds no draw for it (entrants: 0)".to_owned(),
        (_, 0) => return None,
    };

    let id = printable(&sale.promotion_id);
    let source = printable(source);
    let cause = if source == id {
        format!("{id} has ended")
    } else {
        format!("{id} takes its units from {source}, which has ended")
    };
    Some(format!(
        "warning: {cause}, so the take-over {loss}. To prevent that, first move the end with `qiang promo update {source} --ends-at TIME`"
    ))
}

/// What a take-over discards.
fn confirmation_text(view: &ClusterView, step: Step) -> String {
    let has_lost = matches!(step, Step::Win | Step::SellInstead);
    let mut lines: Vec<String> = view
        .other_generations
        .iter()
        .filter(|other| has_lost && other.standing != StandingView::Lost)
        .map(|other| loss_of(other, view))
        .collect();
    match step {
        Step::Win => {}
        Step::SellInstead => lines.push(RECOVER_AFTERWARDS.to_owned()),
        Step::LetBuyersIn | Step::KeepSelling => lines.push(REPLACED_LOSE.to_owned()),
    }

    let orders = view.generation.as_ref().map_or(0, |generation| generation.orders);
    format!("{}\nThis generation stores {orders} orders. {}", lines.join("\n"), step.question())
}

fn loss_of(other: &OtherGenerationView, view: &ClusterView) -> String {
    // The other side comes from the same cluster, so it uses TLS if this one does.
    let scheme = if view.url.starts_with("https://") { "https://" } else { "" };

    let generation = &other.generation;
    let sales = match generation.began_at {
        _ if !generation.has_changes => "It had not begun to sell".to_owned(),
        Some(at) => format!("It has been selling since {}", local_time(at)),
        None => "It is the original cluster".to_owned(),
    };

    format!(
        "This stops {}. {sales}, and stored {} orders at the last contact. Every change that it \
         has accepted since the two parted is discarded, and those units are sold again. Save the \
         changes first, with `qiang flows export --server {scheme}{}`.",
        name_of(other),
        generation.orders,
        printable(&other.http_address)
    )
}
