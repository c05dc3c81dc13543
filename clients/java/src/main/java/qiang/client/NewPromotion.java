package qiang.client;

import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** A promotion to create. To change one, use a {@link PromotionPatch}. */
public final class NewPromotion {
    final Map<String, Object> fields = new LinkedHashMap<>();

    /** Takes the two required fields. */
    public NewPromotion(String promotionId, long quantity) {
        set("promotion_id", promotionId).set("quantity", quantity);
    }

    /** A number for your own use. */
    public NewPromotion kind(long kind) {
        return set("kind", kind);
    }

    public NewPromotion skuIds(Collection<String> skuIds) {
        return set("sku_ids", List.copyOf(skuIds));
    }

    public NewPromotion title(String title) {
        return set("title", title);
    }

    /** Null means now. */
    public NewPromotion startsAt(Instant time) {
        return set("starts_at", time);
    }

    /** Null means never. */
    public NewPromotion endsAt(Instant time) {
        return set("ends_at", time);
    }

    public NewPromotion limits(Limits limits) {
        return set("limits", limits.toJson());
    }

    /** Null means the cluster's default. */
    public NewPromotion rate(Rate rate) {
        return set("rate", rate == null ? null : rate.toJson());
    }

    /** How long a reservation lasts without payment. */
    public NewPromotion paymentTimeout(Duration timeout) {
        return set("payment_timeout_ms", timeout.toMillis());
    }

    public NewPromotion channels(Collection<String> channels) {
        return set("channels", List.copyOf(channels));
    }

    /** Null means no price. */
    public NewPromotion price(Price price) {
        return set("price", price == null ? null : price.toJson());
    }

    /** Null means no list. */
    public NewPromotion waitingList(WaitingList list) {
        return set("waiting_list", list == null ? null : list.toJson());
    }

    /** Needs a waiting list. */
    public NewPromotion drawAt(Instant time) {
        return set("draw", Map.of("at", time));
    }

    /** The promotions whose stock and limits this one shares. */
    public NewPromotion pools(Collection<String> promotionIds) {
        return set("pools", List.copyOf(promotionIds));
    }

    private NewPromotion set(String name, Object value) {
        fields.put(name, value);
        return this;
    }
}
