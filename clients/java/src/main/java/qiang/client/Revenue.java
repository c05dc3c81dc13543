// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

/** Payments and refunds in one currency, in minor units. */
public final class Revenue extends JsonView {
    Revenue(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Revenue of(Map<String, ?> fields) {
        return new Revenue(JsonObject.copyOf(fields));
    }

    /** ISO 4217 code. */
    public String currency() {
        return json.string("currency");
    }

    public String getCurrency() {
        return currency();
    }

    /**
     * All payments, including those that were refunded later. An exchange moves a payment to the promotion of the
     * new units.
     */
    public long paidCents() {
        return json.number("paid_cents");
    }

    public long getPaidCents() {
        return paidCents();
    }

    public long refundedCents() {
        return json.number("refunded_cents");
    }

    public long getRefundedCents() {
        return refundedCents();
    }
}
