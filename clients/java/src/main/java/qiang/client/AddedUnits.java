package qiang.client;

import java.time.Instant;

/** Units that an exchange added to an item, at the price of that time. The item's quantity includes them. */
public record AddedUnits(long quantity, Long priceCents, String currency, Instant at) {
    static AddedUnits of(JsonObject json) {
        return new AddedUnits(
                json.number("quantity"), json.longOrNull("price_cents"), json.string("currency"), json.time("at"));
    }
}
