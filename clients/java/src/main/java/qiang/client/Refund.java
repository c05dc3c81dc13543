// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

/** All that an order got back for a promotion in one currency, in minor units. */
public final class Refund extends JsonView {
    Refund(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Refund of(Map<String, ?> fields) {
        return new Refund(JsonObject.copyOf(fields));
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

    public long refundedCents() {
        return json.number("refunded_cents");
    }

    public long getRefundedCents() {
        return refundedCents();
    }
}
