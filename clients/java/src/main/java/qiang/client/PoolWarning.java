// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.util.Map;

/** A pool that keeps a promotion from selling. */
public final class PoolWarning extends JsonView {
    PoolWarning(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static PoolWarning of(Map<String, ?> fields) {
        return new PoolWarning(JsonObject.copyOf(fields));
    }

    public String pool() {
        return json.string("pool");
    }

    public String getPool() {
        return pool();
    }

    /**
     * <code>stopped</code>, <code>ended</code> or <code>deleted</code>: the pool's state when the promotion starts,
     * or now if it has started. <code>not_started</code>: the promotion ends before the pool starts. Later versions
     * may add codes.
     */
    public String code() {
        return json.string("code");
    }

    public String getCode() {
        return code();
    }
}
