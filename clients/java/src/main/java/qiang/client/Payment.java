package qiang.client;

import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/**
 * The paid lines of an order. For a cluster that lacks the request {@code settle}, it also has the steps: it confirms
 * as much of the lines as possible, and cancels the order if that is nothing. It has no IO.
 */
final class Payment {
    /** A line is refused at most for its units, its stock, and its price after each. */
    private static final int STEPS_PER_LINE = 4;

    /** These allow for concurrent changes. */
    private static final int STEPS_SPARE = 8;

    private final String orderId;
    private final Map<String, Line> paid = new LinkedHashMap<>();
    private final Map<String, Line> wanted = new LinkedHashMap<>();
    private int stepsLeft;

    Payment(String orderId, Collection<Line> lines) {
        this.orderId = Objects.requireNonNull(orderId, "orderId");
        if (lines.isEmpty() || lines.stream().anyMatch(line -> line.quantity() < 1)) {
            throw ApiException.invalidRequest("a payment needs at least one item, and each item at least one unit");
        }
        lines.forEach(line -> paid.merge(line.promotionId(), line, Payment::sum));
        wanted.putAll(paid);
        stepsLeft = STEPS_PER_LINE * paid.size() + STEPS_SPARE;
    }

    /** The fields of the request {@code settle}. */
    Map<String, ?> settleFields(Map<String, String> keys) {
        List<?> items = paid.values().stream().map(Line::toJson).toList();
        return keys.isEmpty()
                ? Map.of("order_id", orderId, "items", items)
                : Map.of("order_id", orderId, "items", items, "keys", keys);
    }

    /** Decodes the response to a {@code settle}. A missing list must not read as nothing to refund. */
    static Settlement settlementOf(Reply reply) {
        JsonObject json = reply.bodyOrThrow();
        Details.Order order = json.object("order", Details.Order::new);
        if (order == null || !(json.fields().get("sold") instanceof List)
                || !(json.fields().get("unsold") instanceof List)) {
            throw new OutcomeUnknownException("the response is malformed", null, reply.requestId());
        }
        return new Settlement(order, json.objects("sold", Line::of), json.objects("unsold", Line::of));
    }

    /** The kind of the next step. */
    String kind() {
        return wanted.isEmpty() ? "cancel" : "confirm";
    }

    /** Without {@code refund}, a cancel leaves a confirmed order alone. */
    Map<String, ?> fields() {
        return wanted.isEmpty()
                ? Map.of("order_id", orderId, "reason", "downstream")
                : Map.of("order_id", orderId, "items", wanted.values().stream().map(Line::toJson).toList());
    }

    /** Takes the reply to the request. Returns null while the order is not final. */
    Settlement advance(Reply reply) {
        if (!reply.isRefusal()) {
            return settlement(new Details.Order(reply.bodyOrThrow()));
        }
        Details.Problem refusal = reply.details(reply.problem());
        if (reply.code().equals(Codes.ORDER_CONFIRMED) && refusal.order() != null) {
            return settlement(refusal.order());
        }
        switch (reply.code()) {
            case Codes.ORDER_CONFIRMED -> wanted.putAll(paid);
            case Codes.ORDER_RETURNED, Codes.ORDER_WAITING -> wanted.clear();
            default -> reduce(refusedLine(refusal).orElseThrow(reply::exception), refusal);
        }
        if (--stepsLeft == 0) {
            throw new OutcomeUnknownException("the order keeps changing, and is not final", null, reply.requestId());
        }
        return null;
    }

    private Optional<Line> refusedLine(Details.Problem refusal) {
        String id = refusal.promotionId();
        if (refusal.status() != 409 || refusal.order() == null || id == null) {
            return Optional.empty();
        }
        return Optional.ofNullable(wanted.get(id)).or(() -> wanted.values().stream()
                .filter(line -> itemOf(refusal.order(), line).filter(item -> item.pools().contains(id)).isPresent())
                .reduce((earlier, later) -> later));
    }

    private void reduce(Line line, Details.Problem refusal) {
        long quantity = switch (refusal.code()) {
            case Codes.NOT_HELD -> itemOf(refusal.order(), line).map(Details.Item::quantity).orElse(0L);
            case Codes.SOLD_OUT -> Objects.requireNonNullElse(refusal.remaining(), 0L);
            default -> 0L;
        };
        Long total = refusal.totalCents();
        if (quantity > 0 && quantity < line.quantity()) {
            // The whole total stays, because the remaining units may cost more than their share.
            wanted.put(line.promotionId(), line.resized(quantity, line.totalOrZero()));
        } else if (total != null && Objects.equals(refusal.currency(), line.currency()) && total < line.totalOrZero()) {
            wanted.put(line.promotionId(), line.resized(line.quantity(), total));
        } else {
            wanted.remove(line.promotionId());
        }
    }

    private Settlement settlement(Details.Order order) {
        List<Line> sold = new ArrayList<>();
        List<Line> unsold = new ArrayList<>();
        for (Line line : paid.values()) {
            // A returned order still lists its last items.
            Optional<Details.Item> confirmed = itemOf(order, line).filter(item -> "confirmed".equals(order.state()));
            Line part = confirmed.map(item -> soldPart(line, item)).orElse(part(line, 0));
            Line rest = line.resized(line.quantity() - part.quantity(), line.totalOrZero() - part.totalOrZero());
            if (part.quantity() > 0) {
                sold.add(part);
            }
            if (rest.quantity() > 0 || rest.totalOrZero() > 0) {
                unsold.add(rest);
            }
        }
        return new Settlement(order, List.copyOf(sold), List.copyOf(unsold));
    }

    private static Line sum(Line first, Line second) {
        if (!Objects.equals(first.currency(), second.currency())) {
            throw ApiException.invalidRequest("the items of a promotion need totals in one currency, or neither");
        }
        return first.resized(first.quantity() + second.quantity(), first.totalOrZero() + second.totalOrZero());
    }

    private static Optional<Details.Item> itemOf(Details.Order order, Line line) {
        return order.items().stream().filter(item -> line.promotionId().equals(item.promotionId())).findFirst();
    }

    private static Line part(Line line, long quantity) {
        return line.resized(quantity, share(line.totalOrZero(), quantity, line.quantity()));
    }

    /** Its total is the confirmed value. Without a price in the paid currency, it is its share of the payment. */
    private static Line soldPart(Line line, Details.Item item) {
        long quantity = Math.min(line.quantity(), item.quantity());
        if (quantity == 0 || item.priceCents() == null || !Objects.equals(item.currency(), line.currency())) {
            return part(line, quantity);
        }
        long value = item.quantity() * item.priceCents();
        for (Details.AddedUnits units : item.added()) {
            value += units.quantity() * (Objects.requireNonNullElse(units.priceCents(), 0L) - item.priceCents());
        }
        return line.resized(quantity, Math.min(line.totalOrZero(), share(value, quantity, item.quantity())));
    }

    /** {@code total * part / whole}, without an overflow of the product. */
    private static long share(long total, long part, long whole) {
        return total / whole * part + total % whole * part / whole;
    }
}
