//! Finds the sales from which nobody can buy until an operator acts, although their `state` does
//! not show it.

use std::collections::BTreeMap;

use qiang_api::reply::pool_warning::PoolWarning;
use qiang_engine::availability::{Cause, Conditions, Obstacle, Sources};
use qiang_engine::promotion::PromotionView;

use super::findings::Findings;
use super::promotions::{START_POOL_EARLIER, subject};

/// What is wrong with a sale, as the rest of a sentence about it, and the remedy.
type Mistake = (String, &'static str);

pub(super) struct Blocked {
    conditions: Conditions,
    sales: BTreeMap<Mistake, Vec<String>>,
}

impl Blocked {
    pub(super) fn new(conditions: Conditions) -> Self {
        // Another check reports a default rate of 0, once for all sales.
        let conditions = Conditions { is_default_rate_zero: false, ..conditions };
        Blocked { conditions, sales: BTreeMap::new() }
    }

    /// The state of a coming sale's pools is not examined here, because it fails the check.
    pub(super) fn add_coming(&mut self, view: &PromotionView) {
        self.add(view, mistake_in_terms);
    }

    pub(super) fn add_running(&mut self, view: &PromotionView) {
        self.add(view, |obstacle| closed_pool(obstacle).or_else(|| mistake_in_terms(obstacle)));
    }

    fn add(&mut self, view: &PromotionView, mistake_of: impl Fn(Obstacle<'_>) -> Option<Mistake>) {
        let Some(sources) = Sources::of(view) else {
            return;
        };
        if let Some(mistake) = sources.obstacles(self.conditions).find_map(mistake_of) {
            self.sales.entry(mistake).or_default().push(view.promotion.id.to_string());
        }
    }

    pub(super) fn report(self, found: &mut Findings) {
        for ((mistake, remedy), ids) in self.sales {
            found.warn(format!("{} {mistake}", subject(&ids)), remedy);
        }
    }
}

fn closed_pool(Obstacle { cause, pool }: Obstacle<'_>) -> Option<Mistake> {
    let pool = pool?;
    let (state, remedy) = match cause {
        Cause::NotStarted { .. } => {
            return Some((format!("cannot sell until its pool {pool} starts"), START_POOL_EARLIER));
        }
        Cause::Stopped => ("stopped", "Resume or extend the pool"),
        Cause::Ended => ("ended", "Extend the pool, or end its members"),
        Cause::Deleted => ("deleted", "End the pool's members"),
        _ => return None,
    };
    let warning = PoolWarning { pool: pool.to_string(), code: state.to_owned() };
    Some((warning.to_string(), remedy))
}

fn mistake_in_terms(Obstacle { cause, pool }: Obstacle<'_>) -> Option<Mistake> {
    let mistake = match (cause, pool) {
        (Cause::ChannelClosed, Some(pool)) => format!("shares no channel with its pool {pool}"),
        (Cause::ZeroRate, _) => "has a rate limit of 0".to_owned(),
        _ => return None,
    };
    Some((mistake, "Correct it with `qiang promo update`"))
}
