//! The writes that lead to each change that the node makes by itself. Random writes can miss one:
//! for example, a promotion is purged only if none of its carts has an item of an open promotion.

use serde_json::{Value, json};

use super::{Step, promotions};
use crate::agreement::sale::after_stretches;
use crate::agreement::state::text;

/// Must end a stretch, so that no random write prevents a change. The purge comes two stretches
/// later, and all other changes come before the next stretch.
pub fn prepare_changes(step: &mut Step<'_>) {
    promotions::open_draw(step);

    // The first order expires, and the second is still waiting at the end.
    let ends_at = step.sale.time_in(after_stretches(0));
    let terms = json!({"ends_at": ends_at, "waiting_list": {"max": 1}});
    step.create("ending", terms);
    grab(step, "ending", 200);
    grab(step, "ending", 202);

    step.create("purged", json!({}));
    let order = grab(step, "purged", 200);
    let node = &step.sale.node;
    // This makes the order final, so that no later exchange adds an open promotion to it.
    let order = node.order(text(&order["order_id"]));
    order.cancel("downstream").expect(200);
    node.promotion_by_id("purged").delete().expect(200);
}

fn grab(step: &mut Step<'_>, id: &str, status: u16) -> Value {
    let mut grab = step.new_grab(&[json!({"promotion_id": id, "quantity": 1})]);
    grab["wait"] = json!(true);
    step.sale.node.post("/v1/grabs", &grab).expect(status)
}
