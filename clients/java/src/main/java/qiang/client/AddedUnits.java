// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.time.Instant;
import java.util.Map;

/** Units that an exchange added to an item, at the price of that time. */
public final class AddedUnits extends JsonView {
    AddedUnits(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static AddedUnits of(Map<String, ?> fields) {
        return new AddedUnits(JsonObject.copyOf(fields));
    }

    public long quantity() {
        return json.number("quantity");
    }

    public long getQuantity() {
        return quantity();
    }

    public Long priceCents() {
        return json.longOrNull("price_cents");
    }

    public Long getPriceCents() {
        return priceCents();
    }

    public String currency() {
        return json.string("currency");
    }

    public String getCurrency() {
        return currency();
    }

    public Instant at() {
        return json.time("at");
    }

    public Instant getAt() {
        return at();
    }
}
