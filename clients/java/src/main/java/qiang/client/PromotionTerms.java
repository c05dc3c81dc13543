package qiang.client;

import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * The settings that a {@link NewPromotion} and a {@link PromotionChange} share.
 *
 * @param <T> the subclass, which the setters return
 */
public abstract sealed class PromotionTerms<T extends PromotionTerms<T>> permits NewPromotion, PromotionChange {
    final Map<String, Object> fields = new LinkedHashMap<>();

    PromotionTerms() {}

    public T title(String title) {
        return set("title", title);
    }

    /** Null means now. */
    public T startsAt(Instant time) {
        return set("starts_at", time);
    }

    /** Null means never. */
    public T endsAt(Instant time) {
        return set("ends_at", time);
    }

    /** Replaces the limits that the record has, and keeps all others. To change one, use a {@link PromotionPatch}. */
    public T limits(Limits limits) {
        return set("limits", new PartialTerm(limits.toJson()));
    }

    /** Null means the cluster's default. */
    public T rate(Rate rate) {
        return set("rate", rate == null ? null : rate.toJson());
    }

    /** How long a reservation lasts without payment. */
    public T paymentTimeout(Duration timeout) {
        return set("payment_timeout_ms", timeout.toMillis());
    }

    public T channels(Collection<String> channels) {
        return set("channels", List.copyOf(channels));
    }

    /** Null means no price. */
    public T price(Price price) {
        return set("price", price == null ? null : price.toJson());
    }

    /** Null means no list. Removing a list returns its orders. A change keeps the list's options. */
    public T waitingList(WaitingList list) {
        return set("waiting_list", list == null ? null : new PartialTerm(Map.of("max", list.max())));
    }

    /** Needs a waiting list. A change can only move a draw that has not taken place. */
    public T drawAt(Instant time) {
        return set("draw", Map.of("at", time));
    }

    /** The promotions whose stock and limits this one shares. */
    public T pools(Collection<String> promotionIds) {
        return set("pools", List.copyOf(promotionIds));
    }

    /** Like {@link #limits}, with all limits. */
    public T limitDetails(Details.Limits limits) {
        return set("limits", limits.toJson());
    }

    /** Like {@link #rate}, with all fields. */
    public T rateDetails(Details.Rate rate) {
        return set("rate", rate == null ? null : rate.toJson());
    }

    /** Like {@link #waitingList}, with all options. */
    public T waitingListDetails(Details.WaitingList list) {
        return set("waiting_list", list == null ? null : list.toJson());
    }

    abstract T set(String name, Object value);
}
