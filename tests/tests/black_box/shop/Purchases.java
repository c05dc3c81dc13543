import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import qiang.client.Cancel;
import qiang.client.Line;
import qiang.client.OutcomeUnknownException;
import qiang.client.PromotionPatch;
import qiang.client.QiangClient;
import qiang.client.Settlement;
import qiang.client.UnavailableException;

/** Runs examples/java/FlashSale.java against the promotions that guides.rs has created. */
public final class Purchases implements FlashSale.Orders {
    private static final Duration WITHIN = Duration.ofMinutes(1);
    private static final Duration MARGIN = Duration.ofMinutes(2);

    private final Set<String> extended = new HashSet<>();
    private final Map<String, Instant> deductedUntil = new HashMap<>();
    private final Set<String> paid = new HashSet<>();
    private final Set<String> renumbered = new HashSet<>();
    private final Map<String, Settlement> results = new HashMap<>();
    private final Map<String, Map<String, String>> reasons = new HashMap<>();
    private final Map<String, Long> refunds = new HashMap<>();
    private final QiangClient qiang;
    private final FlashSale shop;
    private final FlashSale shopWithSupport;

    private Purchases(QiangClient admin, QiangClient checkout) {
        qiang = admin;
        shop = new FlashSale(checkout, this);
        shopWithSupport = new FlashSale(admin, this);
    }

    /** The arguments are a node's URL, and the {@code admin.token} and {@code shop.token} of {@code qiang init}. */
    public static void main(String[] arguments) throws InterruptedException {
        List<String> nodes = List.of(arguments[0]);
        try (QiangClient admin = QiangClient.builder(nodes).token(arguments[1]).timeout(WITHIN).build();
                QiangClient checkout = QiangClient.builder(nodes).token(arguments[2]).timeout(WITHIN).build()) {
            Purchases purchases = new Purchases(admin, checkout);
            purchases.showsPrices();
            purchases.buysAndReturns();
            purchases.refundsWhatWasPaid();
            purchases.refuses();
            purchases.leavesMissingUnitsOnSale();
            purchases.leavesAPaidOrderAlone();
            purchases.keepsTheDeadlineWithoutSupport();
            purchases.movesTheDeadlineOnce();
            purchases.releasesARepricedLine();
            purchases.takesARemovedSkuOutOfItsSale();
            purchases.takesAGrownLineOutOfItsEndedSale();
        }
    }

    private void showsPrices() throws InterruptedException {
        becomes(new FlashSale.Offer("kettle", 399, true, true), () -> shop.offer("kettle", 499, false));
        becomes(new FlashSale.Offer("kettle", 399, true, true), () -> shop.offer("kettle", 399, false));
        is(new FlashSale.Offer(null, 349, false, true), shop.offer("kettle", 349, false));
        becomes(new FlashSale.Offer("sneakers", 899, false, true), () -> shop.offer("sneakers", 899, true));
        is(new FlashSale.Offer(null, 899, false, false), shop.offer("boots", 899, true));
        becomes("mixed", () -> shop.offer("watch", 899, true).promotionId());
    }

    private void buysAndReturns() {
        List<Line> lines = List.of(kettles(2, 399), new FlashSale.Offer("sneakers", 899, false, true).saleLine(1));
        Instant deadline = checkOut("ann", lines).deadline();
        is(qiang.getOrder("ann").payBy().minus(MARGIN), deadline);
        is(qiang.getOrder("ann").payBy().minusSeconds(1), deductedUntil.get("ann"));
        shop.settle("ann", lines, "shared");
        is(Set.copyOf(lines), Set.copyOf(results.get("ann").sold()));

        is(null, checkOut("bob", List.of(kettles(1, 399))).refusal());
        shop.settle("bob", List.of(kettles(1, 399)), "shared");
        is(List.of(kettles(1, 399)), results.get("bob").unsold());

        checkOut("fay", List.of(kettles(1, 399)));
        qiang.cancel("fay", Cancel.because(Cancel.Reason.USER));
        shop.settle("fay", List.of(kettles(1, 399)), "own");
        is(Map.of("kettle", "order_cancelled"), reasons.get("fay"));

        for (long kept : List.of(1L, 2L)) {
            shopWithSupport.resell("ann", "kettle", kept);
            is(1L, qiang.getPromotion("kettle").confirmed());
        }
        shopWithSupport.resell("purged", "kettle", 0);
    }

    /** Every buyer has a coupon of 10 %, and goods without a sale price cost 810 after it. */
    private void refundsWhatWasPaid() {
        is(0L, refunds.get("ann"));

        Map<Line, Long> unsold = Map.of(kettles(2, 399), 718L, new Line("sneakers", 2), 1620L);
        unsold.forEach((line, cents) -> {
            String buyer = "cancelled-" + line.promotionId();
            is(null, checkOut(buyer, List.of(line)).refusal());
            qiang.cancel(buyer, Cancel.because(Cancel.Reason.USER));
            shop.settle(buyer, List.of(line), buyer);
            is(cents, refunds.get(buyer));
        });

        is(null, checkOut("overpaid", List.of(kettles(1, 399))).refusal());
        shop.settle("overpaid", List.of(kettles(1, 499)), "overpaid");
        is(List.of(new Line("kettle", 0, 100L, "CNY")), results.get("overpaid").unsold());
        is(90L, refunds.get("overpaid"));
    }

    private void refuses() {
        is("sold_out", checkOut("cai", List.of(new Line("sneakers", 99))).refusal());
        is(false, deductedUntil.containsKey("cai"));
        List<Line> large = IntStream.range(0, 33).mapToObj(number -> new Line("p" + number, 1)).toList();
        is("cart_too_large", checkOut("cai", large).refusal());
    }

    private void leavesMissingUnitsOnSale() throws InterruptedException {
        List<Line> lines = List.of(new Line("lost", 1));
        is(FlashSale.Checkout.refused("out_of_stock", Set.of("lost")), checkOut("empty", lines));
        is(0L, qiang.getPromotion("lost").granted());
        is("out_of_stock", checkOut("taken", lines).refusal());
        is(Set.of("taken"), renumbered);
        becomes("returned", () -> qiang.getOrder("taken").state());
        is(9L, qiang.getPromotion("lost").remaining());
    }

    private void leavesAPaidOrderAlone() {
        List<Line> lines = List.of(new Line("lost", 1));
        is(null, checkOut("hal", lines).refusal());
        paid.add("hal");
        is("order_confirmed", checkOut("hal", List.of(new Line("lost", 2))).refusal());
        is("order_confirmed", checkOut("hal", List.of()).refusal());
        is(1L, qiang.getPromotion("lost").held());

        is("order_confirmed", checkOut("paid-during-reserve", lines).refusal());
        is("order_confirmed", checkOut("paid-meanwhile", lines).refusal());
        shop.settle("paid-meanwhile", lines, "own");
        is(lines, results.get("paid-meanwhile").sold());
    }

    private void keepsTheDeadlineWithoutSupport() {
        List<Line> lines = List.of(new Line("brief", 1));
        checkOut("gus", lines);
        Instant payBy = qiang.getOrder("gus").payBy();
        // WeChat Pay needs at least a minute.
        is(true, checkOut("gus", lines).deadline().isAfter(Instant.now().plusSeconds(60)));
        is(payBy, qiang.getOrder("gus").payBy());
        is(payBy.minusSeconds(1), deductedUntil.get("gus"));
    }

    private void movesTheDeadlineOnce() throws InterruptedException {
        List<Line> lines = List.of(new Line("brief", 1));
        checkOut(shopWithSupport, "dan", lines);
        checkOut(shopWithSupport, "dan", lines);
        Instant payBy = qiang.getOrder("dan").payBy();
        is(true, payBy.isAfter(qiang.getOrder("dan").grantedAt().plus(MARGIN).plusSeconds(30)));
        is(payBy.minusSeconds(1), deductedUntil.get("dan"));
        checkOut(shopWithSupport, "dan", lines);
        is(payBy, qiang.getOrder("dan").payBy());
        is(null, checkOut("dan", List.of()).refusal());
        becomes("returned", () -> qiang.getOrder("dan").state());
    }

    private void releasesARepricedLine() {
        Line sneakers = new Line("sneakers", 1);
        is(null, checkOut("eve", List.of(kettles(1, 399), sneakers)).refusal());
        qiang.mergePromotion("kettle", new PromotionPatch().set("price.promotion_cents", 450));
        is(Set.of("sneakers"), checkOut("eve", List.of(kettles(2, 399), sneakers)).kept());
        is(null, checkOut("eve", List.of(kettles(2, 450), sneakers)).refusal());
    }

    private void takesARemovedSkuOutOfItsSale() {
        Line one = new Line("mixed", 1);
        Map<String, Line> both = Map.of("watch", one, "cable", one);
        is(null, checkOut(shop, "holder", both).refusal());
        is(null, checkOut(shop, "payer", Map.of("watch", one)).refusal());
        is(null, checkOut(shop, "swapper", Map.of("cable", one)).refusal());
        qiang.mergePromotion("mixed", new PromotionPatch().set("sku_ids", List.of("cable")));

        // The held watch loses its promotion, so that the next checkout succeeds.
        is(FlashSale.Checkout.refused("sku_mismatch", Set.of("cable")), checkOut(shop, "holder", both));
        is(null, checkOut(shop, "holder", Map.of("cable", one)).refusal());
        is(1L, qiang.getOrder("holder").items().get(0).quantity());

        for (String buyer : List.of("swapper", "new")) {
            is(FlashSale.Checkout.refused("sku_mismatch", Set.of()), checkOut(shop, buyer, Map.of("watch", one)));
        }

        shop.settle("payer", List.of(one), "payer");
        is(List.of(one), results.get("payer").sold());
    }

    private void takesAGrownLineOutOfItsEndedSale() {
        is(null, checkOut(shop, "grower", Map.of("cable", new Line("mixed", 1))).refusal());
        qiang.mergePromotion("mixed", new PromotionPatch().set("ends_at", Instant.now().minusSeconds(1).toString()));

        Map<String, Line> grown = Map.of("cable", new Line("mixed", 2));
        is(FlashSale.Checkout.refused("ended", Set.of()), checkOut(shop, "grower", grown));
    }

    private static Line kettles(long quantity, long cents) {
        return new FlashSale.Offer("kettle", cents, true, true).saleLine(quantity);
    }

    private FlashSale.Checkout checkOut(String buyer, List<Line> lines) {
        return checkOut(shop, buyer, lines);
    }

    /** Each of these promotions has the id of its SKU. */
    private static FlashSale.Checkout checkOut(FlashSale shop, String buyer, List<Line> lines) {
        return checkOut(shop, buyer, lines.stream().collect(Collectors.toMap(Line::promotionId, line -> line)));
    }

    /** The shop waits only briefly for qiang, so on a busy machine the buyer may have to try again. */
    private static FlashSale.Checkout checkOut(FlashSale shop, String buyer, Map<String, Line> cart) {
        Instant end = Instant.now().plus(WITHIN);
        while (true) {
            try {
                return shop.checkOutWithStock(buyer, buyer, "203.0.113.9", cart);
            } catch (OutcomeUnknownException | UnavailableException error) {
                if (Instant.now().isAfter(end)) {
                    throw error;
                }
            }
        }
    }

    private static void is(Object expected, Object found) {
        if (!Objects.equals(expected, found)) {
            throw new AssertionError("expected " + expected + ", but found " + found);
        }
    }

    private static void becomes(Object expected, Supplier<Object> found) throws InterruptedException {
        Instant end = Instant.now().plus(WITHIN);
        Object last;
        while (!expected.equals(last = found.get()) && Instant.now().isBefore(end)) {
            Thread.sleep(50);
        }
        is(expected, last);
    }

    @Override
    public boolean isExtended(String orderId) {
        return extended.contains(orderId);
    }

    @Override
    public void recordExtension(String orderId) {
        extended.add(orderId);
    }

    @Override
    public boolean recordGrant(String orderId, Map<String, Line> cart) {
        return !orderId.equals("paid-during-reserve");
    }

    @Override
    public boolean hasStock(String orderId) {
        return !orderId.equals("empty");
    }

    @Override
    public boolean isFinal(String orderId) {
        return paid.contains(orderId);
    }

    @Override
    public FlashSale.Deduction deductStock(String orderId, Instant until) {
        if (orderId.equals("paid-meanwhile")) {
            return FlashSale.Deduction.FINAL;
        }
        if (orderId.equals("taken")) {
            renumbered.add(orderId);
            return FlashSale.Deduction.RENUMBERED;
        }
        deductedUntil.put(orderId, until);
        return FlashSale.Deduction.DEDUCTED;
    }

    @Override
    public long chargedCents(String orderId, String promotionId, long quantity) {
        return 810 * quantity;
    }

    @Override
    public long afterCouponsAndTax(String orderId, String promotionId, long totalCents) {
        return totalCents * 9 / 10;
    }

    @Override
    public void recordResult(
            String orderId, Settlement settlement, long refundCents, Map<String, String> unsoldReasons) {
        refunds.putIfAbsent(orderId, refundCents);
        results.putIfAbsent(orderId, settlement);
        reasons.putIfAbsent(orderId, unsoldReasons);
    }
}
