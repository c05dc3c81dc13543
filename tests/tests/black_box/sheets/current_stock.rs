//! A shop's current stock never puts more units on sale than the shop has, whatever staff and
//! buyers do between the imports.

use std::fmt::Write;

use qiang_tests::{Node, Random};
use serde_json::json;

use super::weekly::import;

const SALES: usize = 6;
const IMPORTS: usize = 12;

struct Sale {
    id: String,
    /// The figure in the last imported sheet.
    stock: i64,
    unpaid_orders: Vec<String>,
}

fn up_to(random: &mut Random, max: i64) -> i64 {
    random.below(max.cast_unsigned() + 1).cast_signed()
}

fn edit_by_hand_or_buy(node: &Node, sale: &mut Sale, random: &mut Random) {
    let promotion = node.promotion_by_id(&sale.id);
    let remaining = promotion.remaining();
    let add = |units: i64| {
        let change =
            json!({"add_quantity": units, "expected_version": promotion.number("version")});
        promotion.patch(&change).expect(200);
    };

    match random.below(5) {
        0 => add(1 + up_to(random, 50)),
        1 if remaining > 0 => add(-1 - up_to(random, remaining / 2)),
        2 | 3 if remaining > 0 => {
            let order = format!("o-{}", random.bits());
            let units = 1 + up_to(random, remaining / 4);
            node.grab(&order, &order).of(&sale.id, units.cast_unsigned()).granted();
            sale.unpaid_orders.push(order);
        }
        _ => {
            let Some(order) = sale.unpaid_orders.pop() else { return };
            let order = node.order(&order);
            let response =
                if random.below(3) == 0 { order.cancel("user") } else { order.confirm() };
            response.expect(200);
        }
    }
}

fn import_stocks(node: &Node, sales: &[Sale], flag: &str) {
    let mut sheet = "SKU,qty\n".to_owned();
    for Sale { id, stock, .. } in sales {
        writeln!(sheet, "{id},{stock}").expect("a string accepts text");
    }

    let run = import(node, &sheet, &format!("--current-stock {flag}"));
    run.ok();
    assert!(!run.stderr.contains("this adds units"), "{run}");
}

#[test]
fn a_changed_stock_caps_what_remains_and_a_rise_adds_only_new_units() {
    let node = Node::start();
    let mut random = Random::from_environment();

    for (name, flag) in [("P", "--plan=shop"), ("U", "--update")] {
        let sale =
            |number| Sale { id: format!("{name}{number}"), stock: 100, unpaid_orders: vec![] };
        let mut sales: Vec<Sale> = (0..SALES).map(sale).collect();
        import_stocks(&node, &sales, flag);

        for _ in 0..IMPORTS {
            let mut before = Vec::new();
            for sale in &mut sales {
                (0..random.below(4)).for_each(|_| edit_by_hand_or_buy(&node, sale, &mut random));
                let promotion = node.promotion_by_id(&sale.id);
                let (remaining, held) = (promotion.remaining(), promotion.number("held"));
                before.push((sale.stock, remaining, held));

                let figures = [sale.stock, remaining, remaining + held, up_to(&mut random, 200)];
                sale.stock = *random.pick(&figures);
            }

            // The second import has only unchanged figures.
            for _ in 0..2 {
                import_stocks(&node, &sales, flag);
            }

            for (Sale { id, stock, .. }, (last, remaining, held)) in sales.iter().zip(before) {
                let new_units = (stock - last.max(remaining + held)).max(0);
                let expected =
                    if *stock == last { remaining } else { (remaining + new_units).min(*stock) };
                assert_eq!(
                    node.promotion_by_id(id).remaining(),
                    expected,
                    "{id}: from {last} to {stock}, with {remaining} remaining and {held} held"
                );
            }
        }
    }
    node.cli(&["flows", "verify"]).ok();
}
