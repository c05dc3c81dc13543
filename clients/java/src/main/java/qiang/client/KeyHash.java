// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

public final class KeyHash extends JsonView {
    KeyHash(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static KeyHash of(Map<String, ?> fields) {
        return new KeyHash(JsonObject.copyOf(fields));
    }

    public String promotionId() {
        return json.string("promotion_id");
    }

    public String getPromotionId() {
        return promotionId();
    }

    public String name() {
        return json.string("name");
    }

    public String getName() {
        return name();
    }

    /** A salted hash of the value, in hexadecimal. */
    public String hash() {
        return json.string("hash");
    }

    public String getHash() {
        return hash();
    }
}
