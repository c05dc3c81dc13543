// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

public final class Waiting extends JsonView implements GrabOrWaitResult {
    Waiting(JsonObject json) {
        super(json);
    }

    @Override
    public String code() {
        return Codes.ORDER_WAITING;
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Waiting of(Map<String, ?> fields) {
        return new Waiting(JsonObject.copyOf(fields));
    }

    public String orderId() {
        return json.string("order_id");
    }

    public String getOrderId() {
        return orderId();
    }

    /** The current place on the waiting list, from 1. Null before a draw. */
    public Long position() {
        return json.longOrNull("position");
    }

    public Long getPosition() {
        return position();
    }

    /** Whether the order was waiting already. */
    public boolean replayed() {
        return json.flag("replayed");
    }

    public boolean getReplayed() {
        return replayed();
    }
}
