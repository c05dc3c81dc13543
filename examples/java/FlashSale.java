import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import qiang.client.ApiException;
import qiang.client.Cancel;
import qiang.client.Codes;
import qiang.client.Detailed;
import qiang.client.Details;
import qiang.client.Grab;
import qiang.client.GrabResult;
import qiang.client.Grant;
import qiang.client.Line;
import qiang.client.Order;
import qiang.client.OrderChange;
import qiang.client.QiangClient;
import qiang.client.QiangException;
import qiang.client.SalesView;
import qiang.client.Settlement;

/** Everything that a Java shop asks qiang. docs/zh-CN/checkout.md explains it. */
public final class FlashSale {
    private static final String CURRENCY = "CNY";

    /** The longest time from a payment to its settle. */
    private static final Duration SETTLE_MARGIN = Duration.ofMinutes(2);

    /** How long before {@code pay_by} an order that is not final gives its real stock back to the next buyer. */
    private static final Duration STOCK_LEAD = Duration.ofSeconds(1);

    /** The time to pay that a buyer gets at least when she checks out again. It exceeds WeChat Pay's one minute. */
    private static final Duration TIME_TO_PAY_MIN = Duration.ofMinutes(2);

    /** The time to pay for a cart without sale lines. */
    private static final Duration TIME_TO_PAY_ORDINARY = Duration.ofMinutes(15);

    /** The shop's own database. Each method is one transaction. */
    public interface Orders {
        /** Whether the shop has tried to move the order's {@code pay_by}. */
        boolean isExtended(String orderId);

        void recordExtension(String orderId);

        /** Whether the order is paid, or accepted without a payment. Its settle may still be queued. */
        boolean isFinal(String orderId);

        /** Whether the warehouse has the cart's units, including those that this order has deducted. Takes no lock. */
        boolean hasStock(String orderId);

        /**
         * Replaces the order's deduction with the cart's units. The shop gives them back at {@code until}, if the order
         * is neither paid nor accepted by then.
         */
        Deduction deductStock(String orderId, Instant until);

        /** Stores the sold units, and records the refund of the others. It ignores any result after the first. */
        void recordResult(String orderId, Settlement settlement, Map<String, String> unsoldReasons);
    }

    /** What {@link Orders#deductStock} has done. */
    public enum Deduction {
        DEDUCTED,
        /** Nothing, because the order has become final since the first check. */
        FINAL,
        /** The warehouse lacks a unit, so the order has given its stock back, and the cart has a new order number. */
        RENUMBERED
    }

    /** How a product goes into a cart. The promotion is null for goods at the usual price. */
    public record Offer(String promotionId, long priceCents, boolean hasSalePrice, boolean buyable) {
        public Line saleLine(long quantity) {
            return hasSalePrice
                    ? new Line(promotionId, quantity, quantity * priceCents, CURRENCY)
                    : new Line(promotionId, quantity);
        }
    }

    /** The end of the payment page, or else a refusal with the promotions whose lines keep their prices. */
    public record Checkout(Instant deadline, String refusal, Set<String> held) {}

    /** The end of the payment page, and the order's {@code pay_by}. */
    private record Deadlines(Instant page, Instant payBy) {}

    private final QiangClient qiang;
    private final QiangClient quick;
    private final SalesView view;
    private final Orders orders;

    public FlashSale(QiangClient qiang, Orders orders) {
        this.qiang = qiang;
        this.quick = qiang.withTimeout(Duration.ofSeconds(2));
        this.view = qiang.salesView("web");
        this.orders = orders;
    }

    public Offer offer(String sku, long usualCents, boolean saleOnly) {
        Optional<Details.Availability> sale = saleOnly
                ? view.sales(sku).stream()
                        .filter(it -> it.buyable() && (it.price() == null || CURRENCY.equals(it.currency())))
                        .findFirst()
                : view.bestOffer(sku, CURRENCY).filter(it -> it.currentPriceCents() <= usualCents);
        return sale.map(it -> new Offer(
                        it.promotionId(),
                        Objects.requireNonNullElse(it.currentPriceCents(), usualCents),
                        it.price() != null,
                        it.buyable()))
                .orElse(new Offer(null, usualCents, false, !saleOnly));
    }

    /** Throws a {@code QiangException} if qiang is down. The buyer then tries again, with the same order id. */
    public Checkout checkOut(String orderId, String pin, String ip, List<Line> saleLines) {
        Set<String> promotions = saleLines.stream().map(Line::promotionId).collect(Collectors.toSet());
        if (orders.isFinal(orderId)) {
            return new Checkout(null, Codes.ORDER_CONFIRMED, promotions);
        }
        if (!orders.hasStock(orderId)) {
            return new Checkout(null, "out_of_stock", promotions);
        }
        Instant ordinary = Instant.now().plus(TIME_TO_PAY_ORDINARY);
        Deadlines deadlines = new Deadlines(ordinary, ordinary.plus(SETTLE_MARGIN));
        if (saleLines.isEmpty()) {
            // This releases the units of an earlier checkout. Ordinary goods do not wait for it.
            quick.async().reserve(cart(orderId, pin, ip, saleLines));
        } else {
            Detailed<GrabResult> reply;
            try {
                reply = quick.reserveWithDetails(cart(orderId, pin, ip, saleLines));
            } catch (ApiException error) {
                if ("items".equals(error.problem().field())) {
                    return new Checkout(null, "cart_too_large", promotions);
                }
                throw error;
            }
            if (!(reply.result() instanceof Grant grant)) {
                return refused(orderId, pin, ip, saleLines, reply.problem());
            }
            deadlines = deadlines(grant, reply.order() != null);
        }
        return switch (orders.deductStock(orderId, deadlines.payBy().minus(STOCK_LEAD))) {
            case DEDUCTED -> new Checkout(deadlines.page(), null, Set.of());
            case FINAL -> new Checkout(null, Codes.ORDER_CONFIRMED, promotions);
            case RENUMBERED -> {
                if (!saleLines.isEmpty()) {
                    cancelForStock(orderId);
                }
                yield new Checkout(null, "out_of_stock", Set.of());
            }
        };
    }

    private void cancelForStock(String orderId) {
        try {
            quick.cancel(orderId, Cancel.because(Cancel.Reason.STOCK));
        } catch (QiangException ignored) {
            // The units expire instead.
        }
    }

    private static Grab cart(String orderId, String pin, String ip, List<Line> saleLines) {
        return Grab.order(orderId).pin(pin).ip(ip).channel("web").key("card", orderId).lines(saleLines);
    }

    private Checkout refused(String orderId, String pin, String ip, List<Line> saleLines, Details.Problem refusal) {
        Details.Order order = refusal.order();
        Set<String> held = order != null && order.state().equals("held")
                ? order.items().stream().map(Details.Item::promotionId).collect(Collectors.toSet())
                : Set.of();
        if (refusal.code().equals(Codes.PRICE_CHANGED) && held.contains(refusal.promotionId())) {
            List<Line> rest = saleLines.stream().filter(it -> !it.promotionId().equals(refusal.promotionId())).toList();
            Details.Problem next = quick.reserveWithDetails(cart(orderId, pin, ip, rest)).problem();
            held = next == null
                    ? rest.stream().map(Line::promotionId).collect(Collectors.toSet())
                    : refused(orderId, pin, ip, rest, next).held();
        }
        return new Checkout(null, refusal.code(), held);
    }

    private Deadlines deadlines(Grant grant, boolean isRepeated) {
        Instant payBy = grant.payBy();
        Instant earliest = Instant.now().plus(TIME_TO_PAY_MIN);
        if (payBy.minus(SETTLE_MARGIN).isAfter(earliest) || !isRepeated) {
            return new Deadlines(payBy.minus(SETTLE_MARGIN), payBy);
        }
        if (!orders.isExtended(grant.orderId())) {
            OrderChange later = new OrderChange().payBy(earliest.plus(SETTLE_MARGIN));
            try {
                if (quick.changeOrder(grant.orderId(), later) instanceof Order moved) {
                    payBy = moved.payBy();
                }
            } catch (ApiException error) {
                if (!error.code().equals(Codes.FORBIDDEN)) {
                    throw error;
                }
            }
            orders.recordExtension(grant.orderId());
        }
        return new Deadlines(earliest, payBy);
    }

    /**
     * The job of a payment, or of an accepted order that gets none. Run it again until it no longer throws.
     * The transaction that queues it makes the order final, and replaces the order's deduction with the paid lines.
     * {@code paid} has the sale lines whose real stock is deducted. If there are none, the order needs no job.
     */
    public void settle(String orderId, List<Line> paid, String card) {
        Detailed<Settlement> settled = qiang.settleWithDetails(orderId, paid, Map.of("card", card));
        orders.recordResult(orderId, settled.result(), settled.unsoldReasons());
    }

    /** The job of a refund. Run it again until it no longer throws. */
    public void resell(String orderId, String promotionId, long kept) {
        Order order;
        try {
            order = qiang.getOrder(orderId);
        } catch (ApiException error) {
            if (error.code().equals(Codes.ORDER_NOT_FOUND)) {
                return;
            }
            throw error;
        }
        boolean hasMore =
                order.items().stream().anyMatch(it -> it.promotionId().equals(promotionId) && it.quantity() > kept);
        if (hasMore && order.state().equals("confirmed")) {
            qiang.changeOrder(orderId, new OrderChange().keep(promotionId, kept).refund(true));
        }
    }
}
