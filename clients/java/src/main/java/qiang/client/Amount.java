package qiang.client;

/** What one change has added to the revenue of a promotion. */
public record Amount(String promotionId, String currency, long paidCents, long refundedCents) {
    static Amount of(JsonObject json) {
        return new Amount(
                json.string("promotion_id"),
                json.string("currency"),
                json.number("paid_cents"),
                json.number("refunded_cents"));
    }
}
