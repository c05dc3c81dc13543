// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

/** What one decision pays and refunds for a promotion, in minor units. */
public final class Amount extends JsonView {
    Amount(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Amount of(Map<String, ?> fields) {
        return new Amount(JsonObject.copyOf(fields));
    }

    public String promotionId() {
        return json.string("promotion_id");
    }

    public String getPromotionId() {
        return promotionId();
    }

    /** ISO 4217 code. */
    public String currency() {
        return json.string("currency");
    }

    public String getCurrency() {
        return currency();
    }

    public long paidCents() {
        return json.number("paid_cents");
    }

    public long getPaidCents() {
        return paidCents();
    }

    /** What the buyer gets back. */
    public long refundedCents() {
        return json.number("refunded_cents");
    }

    public long getRefundedCents() {
        return refundedCents();
    }

    /**
     * Only for an exchange: the earlier payment that moves to this promotion, or away from it if negative. The
     * buyer neither pays nor gets it.
     */
    public Long movedCents() {
        return json.longOrNull("moved_cents");
    }

    public Long getMovedCents() {
        return movedCents();
    }
}
