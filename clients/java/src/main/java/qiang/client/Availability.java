package qiang.client;

import java.time.Instant;

/**
 * What a product page shows of a promotion.
 *
 * @param available as in {@link Promotion}
 * @param buyable whether a grab of one unit would be granted, limits aside; null if the node is older
 * @param reason the code that such a grab would get
 * @param waitingListOpen whether a grab could join the waiting list or the draw; null if the node is older
 */
public record Availability(
        String promotionId,
        String state,
        long remaining,
        String priceState,
        Long currentPriceCents,
        String currency,
        Instant startsAt,
        Instant endsAt,
        Instant serverTime,
        Long available,
        Boolean buyable,
        String reason,
        Instant drawAt,
        Boolean waitingListOpen) {

    /** The availability that an older node reports. */
    public Availability(
            String promotionId, String state, long remaining, String priceState, Long currentPriceCents,
            String currency, Instant startsAt, Instant endsAt, Instant serverTime, Long available) {
        this(
                promotionId, state, remaining, priceState, currentPriceCents, currency, startsAt, endsAt,
                serverTime, available, null, null, null, null);
    }

    /** The availability of a promotion without pools. */
    public Availability(
            String promotionId, String state, long remaining, String priceState, Long currentPriceCents,
            String currency, Instant startsAt, Instant endsAt, Instant serverTime) {
        this(
                promotionId, state, remaining, priceState, currentPriceCents, currency, startsAt, endsAt,
                serverTime, remaining);
    }

    static Availability of(JsonObject json) {
        return new Availability(
                json.string("promotion_id"),
                json.string("state"),
                json.number("remaining"),
                json.string("price_state"),
                json.longOrNull("current_price_cents"),
                json.string("currency"),
                json.time("starts_at"),
                json.time("ends_at"),
                json.time("server_time"),
                json.longOrNull("available"),
                json.flagOrNull("buyable"),
                json.string("reason"),
                json.time("draw_at"),
                json.flagOrNull("waiting_list_open"));
    }
}
