//! A large draw: its ranking, and the bounded steps in which it is served.

use qiang_engine::change::{ChangeEvent, events_in};
use qiang_engine::command::Code;
use qiang_engine::limits::WAITING_BUDGET;
use qiang_engine::{Answer, Command, Refusal};
use sha2::{Digest, Sha256};

use crate::sale_script::SaleScript;
use crate::script::{SEED, ScriptLine};

const WAITING: usize = 3_000;
const UNITS: usize = 2_000;

fn commands(lines: &str) -> Vec<Command> {
    lines.split(';').map(|line| ScriptLine::of(line).command()).collect()
}

fn granted_in(entry: &[u8]) -> Vec<String> {
    let granted = |event: ChangeEvent| match (event.type_name(), event) {
        ("order.granted", ChangeEvent::Order(order)) => Some(order.order_id.to_string()),
        _ => None,
    };
    events_in(entry).unwrap().into_iter().filter_map(granted).collect()
}

#[test]
fn a_large_draw_is_served_in_steps_by_rank_while_other_lists_move() {
    let mut sale = SaleScript::new();
    sale.batch(commands(&format!(
        "create D quantity={UNITS} list={WAITING} draw=+1000; create B quantity=0 list=9"
    )));
    let mut ids: Vec<String> = (0..WAITING).map(|number| format!("o{number}")).collect();
    for ids in ids.chunks(500) {
        let grab = |id: &String| commands(&format!("grab {id} {id} 10.0.0.1 D:1 wait"));
        sale.batch(ids.iter().flat_map(grab).collect());
    }
    sale.now = sale.now.plus_ms(1_000);
    let (_, entry) = sale.batch(commands("grab b bob 10.0.0.2 B:1 wait; change B add=1"));
    let mut winners = granted_in(&entry.unwrap());
    assert!(winners.len() < WAITING_BUDGET / 6);
    let other = winners.iter().position(|id| id == "b");
    winners.remove(other.expect("the younger order of another list is not delayed"));

    while winners.len() < UNITS {
        let (results, entry) = sale.batch(commands("grab late eve 10.0.0.3 D:1"));
        let Err(Refusal::Rejected(rejection)) = &results[0] else {
            panic!("a plain grab took a unit of the draw: {results:?}");
        };
        assert_eq!(rejection.code, Code::SoldOut { remaining: 0 });
        winners.extend(granted_in(&entry.unwrap()));
    }
    ids.sort_by_cached_key(|id| Sha256::digest([&SEED, id.as_bytes()].concat()).to_vec());
    assert_eq!(winners, ids[..UNITS]);
    for (position, id) in (1..).zip(&ids[UNITS..]).step_by(97) {
        let (results, _) = sale.batch(commands(&format!("order {id}")));
        let Ok(Answer::Order(order)) = &results[0] else {
            panic!("{results:?}");
        };
        assert_eq!(order.extras().position, Some(position));
    }
}
