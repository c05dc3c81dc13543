// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.List;
import java.util.Map;

public final class PoolItem extends JsonView {
    PoolItem(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static PoolItem of(Map<String, ?> fields) {
        return new PoolItem(JsonObject.copyOf(fields));
    }

    /** The pool. */
    public String promotionId() {
        return json.string("promotion_id");
    }

    public String getPromotionId() {
        return promotionId();
    }

    /** The items that take units from it. */
    public List<String> members() {
        return json.strings("members");
    }

    public List<String> getMembers() {
        return members();
    }

    public Long quantity() {
        return json.longOrNull("quantity");
    }

    public Long getQuantity() {
        return quantity();
    }

    public Long released() {
        return json.longOrNull("released");
    }

    public Long getReleased() {
        return released();
    }

    public Long taken() {
        return json.longOrNull("taken");
    }

    public Long getTaken() {
        return taken();
    }
}
