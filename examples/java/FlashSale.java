import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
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

/** Everything that a Java shop asks qiang. docs/zh-CN/checkout.md and the pages after it explain it. */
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

        /** Stores the granted sale lines by SKU, in place of the earlier ones. Returns false if the order is final. */
        boolean recordGrant(String orderId, Map<String, Line> cart);

        /** Whether the warehouse has the cart's units, including those that this order has deducted. Takes no lock. */
        boolean hasStock(String orderId);

        /**
         * Replaces the order's deduction with the cart's units. The shop gives them back at {@code until}, if the order
         * is neither paid nor accepted by then.
         */
        Deduction deductStock(String orderId, Instant until);

        /** What the buyer was charged for these units of a sale that has no price, after coupons and tax. */
        long chargedCents(String orderId, String promotionId, long quantity);

        /** What the buyer paid for this amount at the sale's prices, after coupons and tax. */
        long afterCouponsAndTax(String orderId, String promotionId, long totalCents);

        /** Stores the sold units, and records the refund. It ignores any result after the first. */
        void recordResult(String orderId, Settlement settlement, long refundCents, Map<String, String> unsoldReasons);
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

    /** The end of the payment page and {@code pay_by}, or else a refusal with the SKUs that keep their prices. */
    public record Checkout(Instant deadline, Instant payBy, String refusal, Set<String> kept) {
        static Checkout granted(Instant deadline, Instant payBy) {
            return new Checkout(deadline, payBy, null, Set.of());
        }

        static Checkout refused(String code, Set<String> kept) {
            return new Checkout(null, null, code, kept);
        }
    }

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

    /**
     * The checkout of a shop that sets its sale units aside. {@code cart} has the sale lines by SKU.
     * Throws a {@code QiangException} if qiang is down. The buyer then tries again, with the same order id.
     */
    public Checkout checkOut(String orderId, String pin, String ip, Map<String, Line> cart) {
        if (orders.isFinal(orderId)) {
            return Checkout.refused(Codes.ORDER_CONFIRMED, cart.keySet());
        }
        Checkout checkout = reserve(orderId, pin, ip, cart);
        if (checkout.refusal() == null && !orders.recordGrant(orderId, cart)) {
            return Checkout.refused(Codes.ORDER_CONFIRMED, cart.keySet());
        }
        return checkout;
    }

    private Checkout reserve(String orderId, String pin, String ip, Map<String, Line> cart) {
        if (cart.isEmpty()) {
            // This releases the units of an earlier checkout. Ordinary goods do not wait for it.
            quick.async().reserve(grab(orderId, pin, ip, cart));
            Instant deadline = Instant.now().plus(TIME_TO_PAY_ORDINARY);
            return Checkout.granted(deadline, deadline.plus(SETTLE_MARGIN));
        }

        Detailed<GrabResult> reply;
        try {
            reply = quick.reserveWithDetails(grab(orderId, pin, ip, cart));
        } catch (ApiException error) {
            if ("items".equals(error.problem().field())) {
                return Checkout.refused("cart_too_large", cart.keySet());
            }
            throw error;
        }
        if (reply.result() instanceof Grant grant) {
            return deadlines(grant, reply.order() != null);
        }
        return Checkout.refused(reply.problem().code(), keptAfter(reply.problem(), orderId, pin, ip, cart));
    }

    private static Grab grab(String orderId, String pin, String ip, Map<String, Line> cart) {
        Grab grab = Grab.order(orderId).pin(pin).ip(ip).channel("web").key("card", orderId);
        cart.forEach((sku, line) -> grab.line(line, List.of(sku)));
        return grab;
    }

    /** The checkout of a shop that counts the real stock of its sale goods. */
    public Checkout checkOutWithStock(String orderId, String pin, String ip, Map<String, Line> cart) {
        if (!orders.isFinal(orderId) && !orders.hasStock(orderId)) {
            return Checkout.refused("out_of_stock", cart.keySet());
        }
        Checkout checkout = checkOut(orderId, pin, ip, cart);
        if (checkout.refusal() != null) {
            return checkout;
        }

        return switch (orders.deductStock(orderId, checkout.payBy().minus(STOCK_LEAD))) {
            case DEDUCTED -> checkout;
            case FINAL -> Checkout.refused(Codes.ORDER_CONFIRMED, cart.keySet());
            case RENUMBERED -> {
                if (!cart.isEmpty()) {
                    cancelForStock(orderId);
                }
                yield Checkout.refused("out_of_stock", Set.of());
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

    /** The SKUs that keep their promotion and price after a refusal. It gives up a line whose price has changed. */
    private Set<String> keptAfter(
            Details.Problem refusal, String orderId, String pin, String ip, Map<String, Line> cart) {
        Details.Order order = refusal.order();
        Set<String> held = order != null && order.state().equals("held")
                ? order.items().stream().map(Details.Item::promotionId).collect(Collectors.toSet())
                : Set.of();
        Map<String, Line> rest = new HashMap<>(cart);

        if (refusal.code().equals(Codes.PRICE_CHANGED) && held.contains(refusal.promotionId())) {
            rest.values().removeIf(line -> line.promotionId().equals(refusal.promotionId()));
            Details.Problem next = quick.reserveWithDetails(grab(orderId, pin, ip, rest)).problem();
            return next == null ? rest.keySet() : keptAfter(next, orderId, pin, ip, rest);
        }

        if (refusal.code().equals(Codes.SKU_MISMATCH)) {
            // Even a held line loses its promotion. Otherwise qiang would refuse this cart at every checkout.
            rest.remove(refusal.skuId());
        }
        if (Set.of(Codes.NOT_STARTED, Codes.ENDED, Codes.STOPPED, Codes.DELETED).contains(refusal.code())) {
            // The line asks for more units than the order holds, so it gets today's price.
            rest.values().removeIf(line -> line.promotionId().equals(refusal.promotionId()));
        }
        rest.values().removeIf(line -> !held.contains(line.promotionId()));
        return rest.keySet();
    }

    private Checkout deadlines(Grant grant, boolean isRepeated) {
        Instant payBy = grant.payBy();
        Instant earliest = Instant.now().plus(TIME_TO_PAY_MIN);
        if (payBy.minus(SETTLE_MARGIN).isAfter(earliest) || !isRepeated) {
            return Checkout.granted(payBy.minus(SETTLE_MARGIN), payBy);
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
        return Checkout.granted(earliest, payBy);
    }

    /**
     * The job of a payment, or of an accepted order that gets none. Run it again until it no longer throws.
     * The transaction that queues it makes the order final. If the shop counts the real stock, it also deducts the
     * paid lines, and leaves those out of {@code paid} whose stock is gone. Without paid sale lines, there is no job.
     */
    public void settle(String orderId, List<Line> paid, String card) {
        Detailed<Settlement> settled = qiang.settleWithDetails(orderId, paid, Map.of("card", card));
        long refundCents = settled.result().unsold().stream().mapToLong(line -> paidCents(orderId, line)).sum();
        orders.recordResult(orderId, settled.result(), refundCents, settled.unsoldReasons());
    }

    /** What the buyer paid for an unsold line. A line without units is an overpayment, and is refunded too. */
    private long paidCents(String orderId, Line line) {
        return line.totalCents() == null
                ? orders.chargedCents(orderId, line.promotionId(), line.quantity())
                : orders.afterCouponsAndTax(orderId, line.promotionId(), line.totalCents());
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
