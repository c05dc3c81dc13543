// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

/** In minor units of the currency. If both amounts are equal, the promotion has one price. */
public final class Price extends JsonView {
    Price(JsonObject json) {
        super(json);
    }

    /** Takes the amounts of one unit. */
    public Price(long originalCents, long promotionCents, String currency) {
        this(new JsonObject(
                Map.of("original_cents", originalCents, "promotion_cents", promotionCents, "currency", currency)));
    }

    /** A price without a higher original price. */
    public static Price single(long cents, String currency) {
        return new Price(cents, cents, currency);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Price of(Map<String, ?> fields) {
        return new Price(JsonObject.copyOf(fields));
    }

    public long originalCents() {
        return json.number("original_cents");
    }

    public long getOriginalCents() {
        return originalCents();
    }

    public long promotionCents() {
        return json.number("promotion_cents");
    }

    public long getPromotionCents() {
        return promotionCents();
    }

    /** ISO 4217. */
    public String currency() {
        return json.string("currency");
    }

    public String getCurrency() {
        return currency();
    }
}
