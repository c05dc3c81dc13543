package qiang.client;

/** What an order has had refunded for one promotion in one currency, also if it lists no such item any more. */
public record Refund(String promotionId, String currency, long refundedCents) {
    static Refund of(JsonObject json) {
        return new Refund(
                json.string("promotion_id"),
                json.string("currency"),
                json.number("refunded_cents"));
    }
}
