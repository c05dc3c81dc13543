// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

public final class CallOff extends JsonView {
    CallOff(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static CallOff of(Map<String, ?> fields) {
        return new CallOff(JsonObject.copyOf(fields));
    }

    /** Also cancel paid orders. Defaults to false. */
    public Boolean refund() {
        return json.flagOrNull("refund");
    }

    public Boolean getRefund() {
        return refund();
    }
}
