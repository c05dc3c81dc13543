//! A connection's second request arrives while the submission with its first one is delayed, as it
//! is during a retry. The second request depends on the first, so it must not overtake it.

use std::sync::Arc;

use qiang_engine::order::ReturnReason;
use qiang_engine::{Command, PromotionId};
use qiang_node::sale::{Pipeline, Sale, Submission};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Leader, grab, grab_of};
use crate::environment::machine::any_speed;
use crate::sim::Sim;
use crate::workloads::buyers::order_id;

/// Submits the commands, and passes their results to the pipeline.
async fn complete(submission: &mut Submission<'_>, pipeline: &mut Pipeline<'_, ()>) {
    if submission.is_empty() {
        return;
    }
    let (sender, results) = oneshot::channel();
    pipeline.end_submission();
    submission.submit(move |results| drop(sender.send(results)));
    for (reply_to, result) in results.await.expect("the node responds") {
        pipeline.on_result(reply_to.sequence, result);
    }
}

/// Sends both requests on one connection. Both must succeed.
async fn send(sale: Arc<Sale>, [first, second]: [Command; 2]) -> Result<(), String> {
    let now = Instant::now().into_std();
    let mut pipeline = Pipeline::new(&sale, 0);
    let (mut delayed, mut next) = (Submission::new(&sale, now), Submission::new(&sale, now));
    assert!(pipeline.start(Ok(first), (), &mut delayed));
    pipeline.end_submission();
    let has_started = pipeline.has_room() && pipeline.start(Ok(second.clone()), (), &mut next);
    complete(&mut next, &mut pipeline).await;
    complete(&mut delayed, &mut pipeline).await;
    if !has_started {
        assert!(pipeline.has_room() && pipeline.start(Ok(second), (), &mut next));
        complete(&mut next, &mut pipeline).await;
    }
    for position in ["first", "second"] {
        let request = pipeline.take_completed().expect("it has its result");
        if let Err(why) = request.outcome {
            return Err(format!("the {position} request failed: {why:?}"));
        }
    }
    Ok(())
}

/// Sells a promotion until `remaining` units are left, and then sends the requests to the leader.
/// The order `first` holds one of the sold units.
fn play(remaining: u64, requests: impl FnOnce(&PromotionId) -> [Command; 2]) {
    let schedule = async move |sim: &Arc<Sim>| {
        let offer = &sim.offers[7];
        let process = Leader::of(sim, &offer.id).await?.process;
        for number in 1..offer.quantity - remaining {
            grab(&process, &offer.id, &format!("other-{number}")).await?;
        }
        let sending = send(process.sale.clone(), requests(&offer.id));
        let sent = process.life.spawn(sending).await;
        sent.map_err(|error| error.to_string())?
    };
    let played = crate::simulated(1, super::play(1, |_| any_speed(), schedule));
    played.unwrap_or_else(|why| panic!("{why}"));
}

#[test]
fn a_pipelined_confirm_finds_the_order_of_a_delayed_grab() {
    play(1, |promotion| {
        let confirm =
            Command::Confirm { order_id: order_id("last"), promotion_hint: None, payment: None };
        [Command::Grab(grab_of(promotion, "last")), confirm]
    });
}

#[test]
fn a_pipelined_grab_gets_the_unit_of_a_delayed_cancel() {
    play(0, |promotion| {
        let cancel = Command::Cancel {
            order_id: order_id("first"),
            reason: ReturnReason::User,
            refund: false,
            promotion_ids: Vec::new(),
            promotion_hint: None,
            scope: None,
        };
        [cancel, Command::Grab(grab_of(promotion, "last"))]
    });
}
