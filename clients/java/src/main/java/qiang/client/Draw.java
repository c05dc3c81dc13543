// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.time.Instant;
import java.util.Map;

/** Orders are ranked by ascending SHA-256 of the seed's bytes followed by the order id. */
public final class Draw extends JsonView {
    Draw(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Draw of(Map<String, ?> fields) {
        return new Draw(JsonObject.copyOf(fields));
    }

    public Instant at() {
        return json.time("at");
    }

    public Instant getAt() {
        return at();
    }

    /** The SHA-256 of the seed's bytes, in hexadecimal. */
    public String commitment() {
        return json.string("commitment");
    }

    public String getCommitment() {
        return commitment();
    }

    /** 32 bytes in hexadecimal. Null until the draw has taken place. */
    public String seed() {
        return json.string("seed");
    }

    public String getSeed() {
        return seed();
    }
}
