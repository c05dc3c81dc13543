//! The disk of a leader becomes full, while nobody asks it anything or in the middle of a sale,
//! and stays so. Nothing of it is gone, it hears and is heard, and yet it can decide
//! nothing any more: another must.

use std::sync::Arc;
use std::time::Duration;

use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use super::{Leader, grab};
use crate::machine::any_speed;
use crate::story::Stage;

/// How long nobody has asked anything by then, where there is no sale.
const IDLE_FOR: Duration = Duration::from_secs(4);

/// Plays it: whether that was in the middle of a sale.
pub async fn play(seed: u64) -> Result<bool, String> {
    let schedule = async |stage: &Arc<Stage>| {
        let promotion = &stage.offers[1].id;
        let leader = Leader::of(stage, promotion).await?;
        let is_sale = Random.random_range(0..2) == 0;
        if !is_sale {
            sleep(IDLE_FOR).await;
        }
        let come = |number: u32| {
            let (process, promotion) = (leader.process.clone(), promotion.clone());
            let order = format!("amid-{number}");
            tokio::spawn(async move { grab(&process, &promotion, &order).await });
        };
        if is_sale {
            for number in 1..Random.random_range(2..5) {
                come(number);
                sleep(Duration::from_micros(Random.random_range(0..2_000))).await;
            }
        }
        stage.fill_disk(leader.id);
        // Whoever comes first finds out.
        come(0);
        leader.is_succeeded(stage, |_| {}).await?;
        Ok(is_sale)
    };
    super::play(seed, |_| any_speed(), schedule).await
}
