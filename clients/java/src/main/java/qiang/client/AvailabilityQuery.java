package qiang.client;

import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Selects the promotions of an availability list. It takes up to 100 ids, of both kinds together. */
public final class AvailabilityQuery {
    final Map<String, Object> fields = new LinkedHashMap<>();

    /** A query that selects nothing yet. */
    public AvailabilityQuery() {}

    /** The running and coming promotions of these SKUs. */
    public AvailabilityQuery skuIds(Collection<String> skuIds) {
        fields.put("sku_id", List.copyOf(skuIds));
        return this;
    }

    /** These promotions, in any state. */
    public AvailabilityQuery promotionIds(Collection<String> promotionIds) {
        fields.put("promotion_id", List.copyOf(promotionIds));
        return this;
    }

    /** Shows what a buyer on this sales channel gets. */
    public AvailabilityQuery channel(String channel) {
        fields.put("channel", channel);
        return this;
    }

    /** Lists only the running and the next sale of each SKU. */
    public AvailabilityQuery current(boolean current) {
        fields.put("current", current ? "true" : null);
        return this;
    }
}
