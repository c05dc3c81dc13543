// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

/** Remaining units that no grab can take, because they are kept for waiting orders. */
public final class Kept extends JsonView {
    Kept(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Kept of(Map<String, ?> fields) {
        return new Kept(JsonObject.copyOf(fields));
    }

    public long units() {
        return json.number("units");
    }

    public long getUnits() {
        return units();
    }

    /** The oldest order for which they are kept. */
    public String orderId() {
        return json.string("order_id");
    }

    public String getOrderId() {
        return orderId();
    }

    /** The promotion on whose list that order waits. */
    public String promotionId() {
        return json.string("promotion_id");
    }

    public String getPromotionId() {
        return promotionId();
    }
}
