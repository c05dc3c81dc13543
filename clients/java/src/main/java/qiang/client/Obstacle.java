// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.time.Instant;
import java.util.Map;

/** A reason why nobody can buy from a promotion. */
public final class Obstacle extends JsonView {
    Obstacle(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static Obstacle of(Map<String, ?> fields) {
        return new Obstacle(JsonObject.copyOf(fields));
    }

    /**
     * The error code that a grab gets for this reason. <code>rate_limited</code> means a rate limit of 0, and
     * <code>promotion_not_found</code> a purged pool. Later versions may add codes.
     */
    public String code() {
        return json.string("code");
    }

    public String getCode() {
        return code();
    }

    /** The pool that causes it. Absent if no pool does. */
    public String pool() {
        return json.string("pool");
    }

    public String getPool() {
        return pool();
    }

    /** The start for <code>not_started</code>, and the draw for <code>draw_pending</code>. */
    public Instant until() {
        return json.time("until");
    }

    public Instant getUntil() {
        return until();
    }

    /** Only with <code>sold_out</code>, and only if units remain that are all kept for waiting orders. */
    public Boolean kept() {
        return json.flagOrNull("kept");
    }

    public Boolean getKept() {
        return kept();
    }
}
