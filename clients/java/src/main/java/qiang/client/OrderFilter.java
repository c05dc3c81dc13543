package qiang.client;

import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.Map;

/** Selects orders. */
public final class OrderFilter {
    final Map<String, Object> fields = new LinkedHashMap<>();

    /** Creates a filter that matches all orders. */
    public OrderFilter() {}

    public OrderFilter promotionId(String promotionId) {
        return set("promotion_id", promotionId);
    }

    public OrderFilter pin(String pin) {
        return set("pin", pin);
    }

    public OrderFilter state(String state) {
        return set("state", state);
    }

    /** Only held orders that expire before this time. */
    public OrderFilter payBefore(Instant time) {
        return set("pay_before", time);
    }

    private OrderFilter set(String name, Object value) {
        fields.put(name, value);
        return this;
    }
}
