package qiang.client;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** Selects changes. By default, a feed follows all changes from the oldest. */
public final class FeedOptions {
    final Map<String, Object> filter = new LinkedHashMap<>();
    FeedPosition after = FeedPosition.OLDEST;
    boolean follow = true;

    private FeedOptions() {}

    /** Reads the changes after this position. */
    public static FeedOptions after(FeedPosition position) {
        FeedOptions options = new FeedOptions();
        options.after = Objects.requireNonNull(position, "position");
        return options;
    }

    /** Only these types. {@code order.*} and {@code promotion.*} are allowed. */
    public FeedOptions types(String... types) {
        filter.put("type", List.of(types));
        return this;
    }

    /** Only the changes of this promotion and of its orders. */
    public FeedOptions promotionId(String promotionId) {
        filter.put("promotion_id", promotionId);
        return this;
    }

    /** Only the changes of this order. */
    public FeedOptions orderId(String orderId) {
        filter.put("order_id", orderId);
        return this;
    }

    /** If false, the iteration stops at the end of the feed instead of waiting for new changes. */
    public FeedOptions follow(boolean follow) {
        this.follow = follow;
        return this;
    }
}
