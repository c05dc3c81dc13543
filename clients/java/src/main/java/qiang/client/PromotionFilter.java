package qiang.client;

import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Selects promotions. */
public final class PromotionFilter {
    final Map<String, Object> fields = new LinkedHashMap<>();

    /** Creates a filter that matches all promotions. */
    public PromotionFilter() {}

    /** Only these promotions, up to 100. An empty collection matches nothing. */
    public PromotionFilter promotionIds(Collection<String> promotionIds) {
        return set("promotion_id", List.copyOf(promotionIds));
    }

    public PromotionFilter skuId(String skuId) {
        return set("sku_id", skuId);
    }

    public PromotionFilter state(String state) {
        return set("state", state);
    }

    boolean matchesNothing() {
        return List.of().equals(fields.get("promotion_id"));
    }

    private PromotionFilter set(String name, Object value) {
        fields.put(name, value);
        return this;
    }
}
