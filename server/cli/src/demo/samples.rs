//! The demo's sample promotions.

use jiff::{SignedDuration, Timestamp};
use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;
use serde_json::{Value, json};

/// How long the demo's promotions run. Without an end, their paid orders would never be purged.
const SALE_DURATION: SignedDuration = SignedDuration::from_hours(30 * 24);

/// The time `delay` from now, in the API's format.
fn later(delay: SignedDuration) -> Value {
    let time = Timestamp::now().saturating_add(delay);
    time.map_or(Value::Null, |time| json!(format!("{time:.3}")))
}

/// One promotion of each kind. `phone` and `case` are on different shards, for the cart example.
fn samples() -> Vec<Value> {
    let price = json!({"original_cents": 499_900, "promotion_cents": 449_900, "currency": "CNY"});
    vec![
        json!({
            "promotion_id": "open", "title": "Stainless steel water bottle, 750 ml", "quantity": 1000,
            "sku_ids": ["bottle-750"]
        }),
        json!({
            "promotion_id": "by-ip", "title": "Mechanical keyboard, 75%", "quantity": 100,
            "sku_ids": ["keyboard-75"], "limits": {"per_ip": 2}
        }),
        json!({
            "promotion_id": "by-pin", "title": "Trail running shoes", "quantity": 100,
            "sku_ids": ["trail-shoes"], "limits": {"per_pin": 2}
        }),
        json!({
            "promotion_id": "by-ip-and-pin", "title": "Handheld game console, 512 GB", "quantity": 100,
            "sku_ids": ["handheld-512"], "limits": {"per_pin": 1, "per_ip": 3}
        }),
        json!({
            "promotion_id": "later", "title": "Tablet 11-inch, 256 GB", "quantity": 10,
            "starts_at": later(SignedDuration::from_mins(10)), "sku_ids": ["tablet-256"],
            "price": price, "limits": {"per_pin": 1}
        }),
        json!({
            "promotion_id": "phone", "title": "Smartphone Pro, 256 GB", "quantity": 100,
            "sku_ids": ["phone-256"], "price": price
        }),
        json!({
            "promotion_id": "case", "title": "Leather phone case", "quantity": 100,
            "sku_ids": ["leather-case"]
        }),
    ]
}

/// Creates the samples that do not exist yet.
pub(super) async fn create_samples(client: &Client) -> Result<(), Failure> {
    for body in samples() {
        create(client, body).await?;
    }
    Ok(())
}

/// Creates a promotion with an end, unless it exists.
pub(super) async fn create(client: &Client, mut body: Value) -> Result<(), Failure> {
    body["ends_at"] = later(SALE_DURATION);
    match client.post("/v1/promotions", Some(&body)).await {
        // A refusal is harmless. It means that an earlier demo already created the promotion in
        // this data directory, with different times.
        Ok(_) | Err(Failure::Refused(_)) => Ok(()),
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use qiang_engine::PromotionId;
    use qiang_engine::routing::shard_of;

    #[test]
    fn the_cart_of_the_samples_spans_two_shards() {
        let shard = |id: &str| shard_of(&PromotionId::new(id).unwrap());
        assert_ne!(shard("phone"), shard("case"));
    }
}
