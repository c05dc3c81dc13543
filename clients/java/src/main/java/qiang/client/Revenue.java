package qiang.client;

/** The payments and refunds of a promotion in one currency. */
public record Revenue(String currency, long paidCents, long refundedCents) {
    static Revenue of(JsonObject json) {
        return new Revenue(
                json.string("currency"),
                json.number("paid_cents"),
                json.number("refunded_cents"));
    }
}
