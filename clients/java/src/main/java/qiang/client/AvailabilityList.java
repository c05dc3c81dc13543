// @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;

public final class AvailabilityList extends JsonView {
    AvailabilityList(JsonObject json) {
        super(json);
    }

    /** Takes the fields as the HTTP API has them, for example in a test. */
    public static AvailabilityList of(Map<String, ?> fields) {
        return new AvailabilityList(JsonObject.copyOf(fields));
    }

    /** Sorted by start time. Unknown ids and SKUs without a promotion add nothing. */
    public List<Availability> promotions() {
        return json.objects("promotions", Availability::new);
    }

    public List<Availability> getPromotions() {
        return promotions();
    }

    /** True if the node has no leader. The list may then be out of date, and nothing is buyable. */
    public boolean stale() {
        return json.flag("stale");
    }

    public boolean getStale() {
        return stale();
    }

    /** When this body was created. */
    public Instant serverTime() {
        return json.time("server_time");
    }

    public Instant getServerTime() {
        return serverTime();
    }
}
