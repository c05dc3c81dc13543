package qiang.client;

import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** The request and the response of {@code settle}, without any IO. */
final class Checkout {
    private Checkout() {}

    /** The fields of the request, with one item for each promotion. */
    static Map<String, ?> settleFields(String orderId, Collection<Line> lines, Map<String, String> keys) {
        Objects.requireNonNull(orderId, "orderId");
        if (lines.isEmpty() || lines.stream().anyMatch(line -> line.quantity() < 1)) {
            throw ApiException.invalidRequest("a payment needs at least one item, and each item at least one unit");
        }

        Map<String, Line> paid = new LinkedHashMap<>();
        lines.forEach(line -> paid.merge(line.promotionId(), line, Checkout::sum));
        List<?> items = paid.values().stream().map(Line::toJson).toList();
        return keys.isEmpty()
                ? Map.of("order_id", orderId, "items", items)
                : Map.of("order_id", orderId, "items", items, "keys", keys);
    }

    /** Decodes the response to a {@code settle}. A missing list must not read as nothing to refund. */
    static Settlement settlementOf(Reply reply) {
        JsonObject json = reply.bodyOrThrow();
        Settlement settlement = new Settlement(json);
        if (settlement.order() == null || !(json.fields().get("sold") instanceof List)
                || !(json.fields().get("unsold") instanceof List)) {
            throw new OutcomeUnknownException("the response is malformed", null, reply.requestId());
        }
        return settlement;
    }

    private static Line sum(Line first, Line second) {
        if (!Objects.equals(first.currency(), second.currency())) {
            throw ApiException.invalidRequest("the items of a promotion need totals in one currency, or neither");
        }
        return first.resized(first.quantity() + second.quantity(), first.totalOrZero() + second.totalOrZero());
    }
}
