//! The demo's sample promotions.

use qiang_programs::client::Client;
use qiang_programs::program::Failure;
use serde_json::{Value, json};

/// One promotion of each kind. `phone` and `case` are on different shards, for the cart example.
fn samples(now: jiff::Timestamp) -> Vec<Value> {
    let later = |seconds: i64| {
        let time = now.saturating_add(jiff::SignedDuration::from_secs(seconds));
        time.map_or(Value::Null, |time| json!(format!("{time:.3}")))
    };
    let price = json!({"original_cents": 499_900, "promotion_cents": 449_900, "currency": "CNY"});
    vec![
        json!({"promotion_id": "open", "title": "Stainless steel water bottle, 750 ml", "quantity": 1000}),
        json!({"promotion_id": "by-ip", "title": "Mechanical keyboard, 75%", "quantity": 100, "limits": {"per_ip": 2}}),
        json!({"promotion_id": "by-pin", "title": "Trail running shoes", "quantity": 100, "limits": {"per_pin": 2}}),
        json!({
            "promotion_id": "by-ip-and-pin", "title": "Handheld game console, 512 GB", "quantity": 100,
            "limits": {"per_pin": 1, "per_ip": 3}
        }),
        json!({
            "promotion_id": "later", "title": "Tablet 11-inch, 256 GB", "quantity": 10,
            "starts_at": later(600), "ends_at": later(86_400), "price": price
        }),
        json!({"promotion_id": "phone", "title": "Smartphone Pro, 256 GB", "quantity": 100, "price": price}),
        json!({"promotion_id": "case", "title": "Leather phone case", "quantity": 100}),
    ]
}

/// Creates the samples that do not exist yet.
pub(super) async fn create_samples(client: &Client) -> Result<(), Failure> {
    for body in samples(jiff::Timestamp::now()) {
        match client.post("/v1/promotions", Some(&body)).await {
            // A refusal is harmless. It means that an earlier demo already created the promotion in
            // this data directory, with different times.
            Ok(_) | Err(Failure::Refused(_)) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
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
