import java.lang.System.Logger.Level;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.regex.Pattern;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import qiang.client.ApiException;
import qiang.client.Availability;
import qiang.client.Cancel;
import qiang.client.Codes;
import qiang.client.Grab;
import qiang.client.GrabResult;
import qiang.client.Grant;
import qiang.client.Line;
import qiang.client.Order;
import qiang.client.OrderChange;
import qiang.client.OrderResult;
import qiang.client.Problem;
import qiang.client.Promotion;
import qiang.client.QiangClient;
import qiang.client.QiangException;
import qiang.client.Refusal;
import qiang.client.SalesView;
import qiang.client.Settlement;

/**
 * A shop with a "Buy now" button, whose orders never change. docs/zh-CN/checkout.md explains it,
 * and schema.sql has its tables. A sale must have one SKU and a price, and no limit by card.
 *
 * <p>Every change of state is a conditional write, so any thread of any process may call these
 * methods. If a button's method throws, show "Try again", which repeats the same form.
 *
 * <p>Step 7 also needs a table of payment pages, and a job that asks about them. Add both for your
 * payment provider.
 */
public final class FlashSale {
    private static final System.Logger LOG = System.getLogger("FlashSale");
    private static final String CHANNEL = "web";
    private static final String CURRENCY = "CNY";

    /** How long a buyer's request waits for qiang. */
    private static final Duration TIMEOUT = Duration.ofSeconds(2);

    /** How often a click may reserve: under number 0, a lost attempt's number and a new one, and after a lost race. */
    private static final int ROUNDS_MAX = 4;

    /** The longest delay from a payment to its settle. */
    private static final Duration SETTLE_MARGIN = Duration.ofMinutes(2);

    /** This must exceed the provider's shortest deadline, which is one minute at WeChat Pay. */
    private static final Duration TIME_TO_PAY_MIN = Duration.ofMinutes(2);

    /** How long the timer waits for a late notice. This is the shop's choice: providers retry for one to three days. */
    private static final Duration NOTICE_DELAY_MAX = Duration.ofHours(1);

    /** How often product pages may read a sale's stock. */
    private static final Duration STOCK_READ_INTERVAL = Duration.ofSeconds(1);

    /** How often product pages may report that a sale's stock is missing. */
    private static final Duration STOCK_ERROR_INTERVAL = Duration.ofMinutes(1);

    /** qiang's ids have no control characters, line breaks or outer whitespace, and are not `.` or `..`. */
    private static final Pattern ID =
            Pattern.compile("(?!\\p{Z}|\\.\\.?$)[^\\p{Cc}\\p{Cs}\\p{Zl}\\p{Zp}]+(?<!\\p{Z})");

    /** qiang's limit on the length of an id, in UTF-8. */
    private static final int ID_BYTES_MAX = 128;

    /** qiang's limit on a total. */
    private static final long CENTS_MAX = (1L << 53) - 1;

    /** The fields of the button's form. The buyer can forge them, so qiang checks them. */
    public record Form(String saleId, String sku, int quantity, long unitCents) {
        /** A form beyond qiang's limits would get status 400, so anyone could fill the log with errors. */
        boolean isValid() {
            return isId(saleId) && isId(sku) && quantity >= 1 && unitCents >= 0 && unitCents <= CENTS_MAX / quantity;
        }

        private static boolean isId(String text) {
            return text != null
                    && text.getBytes(StandardCharsets.UTF_8).length <= ID_BYTES_MAX
                    && ID.matcher(text).matches();
        }

        long cents() {
            return Math.multiplyExact(unitCents, quantity);
        }
    }

    /** The result of "Buy now" and of "Pay". */
    public sealed interface Outcome {}

    /**
     * Store {@code pageId}, open the provider's page under it, and put {@code orderId} into its
     * metadata. If the page outlives the hold, warn of a possible refund.
     */
    public record PaymentPage(String orderId, long cents, Instant deadline, boolean outlivesHold, String pageId)
            implements Outcome {}

    /**
     * Show a message for the code, and a link to her orders. For `unpaid_order`, show that order
     * with Pay and Cancel.
     */
    public record Refused(String code, Long remaining, String orderId) implements Outcome {
        Refused(String code) {
            this(code, null, null);
        }
    }

    /** Send it to the provider with {@code refundId} as the idempotency key. */
    public record Refund(String refundId, String paymentId, long cents) {}

    private record ShopOrder(String id, Form form, String paymentId, int kept) {
        static ShopOrder of(ResultSet row) throws SQLException {
            Form form = new Form(
                    row.getString("sale_id"), row.getString("sku"), row.getInt("quantity"), row.getLong("unit_cents"));
            return new ShopOrder(row.getString("order_id"), form, row.getString("payment_id"), row.getInt("kept"));
        }
    }

    private record Stock(String sku, int units) {
        static Stock of(ResultSet row) throws SQLException {
            return new Stock(row.getString("sku"), row.getInt("units"));
        }
    }

    private final QiangClient qiang;
    private final QiangClient quick;
    private final SalesView view;
    private final Database db;
    private final SecretKeySpec secret;
    private final InstantSource clock;
    private final Map<List<String>, Boolean> stockCache = new ConcurrentHashMap<>();
    private final Map<List<String>, Long> dueAtNanos = new ConcurrentHashMap<>();

    /**
     * The {@code db} is the primary, never a replica. The {@code secret} is the same in all processes,
     * for ever. Outside tests, the {@code clock} is {@link InstantSource#system}.
     */
    public FlashSale(QiangClient qiang, Database db, byte[] secret, InstantSource clock) {
        this.qiang = qiang;
        this.quick = qiang.withTimeout(TIMEOUT);
        this.view = qiang.salesView(CHANNEL);
        this.db = db;
        this.secret = new SecretKeySpec(secret, "HmacSHA256");
        this.clock = clock;
    }

    // What a buyer does.

    /** The unit price of each sale that gets a button. A sold-out one may hold her own units. */
    public Map<String, Long> offers(String sku) throws SQLException {
        Map<String, Long> prices = new LinkedHashMap<>();
        for (Availability sale : view.sales(sku)) {
            boolean isRunning = sale.buyable() || Codes.SOLD_OUT.equals(sale.reason());
            boolean hasPrice = sale.price() != null && CURRENCY.equals(sale.currency());
            if (isRunning && hasPrice && hasUnits(sale.promotionId(), sku, sale.buyable())) {
                prices.put(sale.promotionId(), sale.price().promotionCents());
            }
        }
        return prices;
    }

    /** One page view in each second reads the sale's stock. The others do not wait for it. */
    private boolean hasUnits(String saleId, String sku, boolean isBuyable) throws SQLException {
        List<String> key = List.of(saleId, sku);
        if (isDue(STOCK_READ_INTERVAL, "read", saleId, sku)) {
            long units = unitsSetAside(saleId, sku);
            stockCache.put(key, units > 0);
            if (isBuyable && units == 0 && isDue(STOCK_ERROR_INTERVAL, "error", saleId, sku)) {
                String message = "cannot offer the sale %s: it is on sale, but no units of %s are set aside";
                LOG.log(Level.ERROR, message.formatted(saleId, sku));
            }
        }

        // Until the first read ends, show the button. `buy` checks the stock itself.
        return stockCache.getOrDefault(key, true);
    }

    /** Returns true once in each interval, to only one thread. */
    private boolean isDue(Duration interval, String... task) {
        List<String> key = List.of(task);
        long now = System.nanoTime();
        long dueAt = dueAtNanos.computeIfAbsent(key, absent -> now);
        return now - dueAt >= 0 && dueAtNanos.replace(key, dueAt, now + interval.toNanos());
    }

    /** The buttons "Buy now" and "Try again". */
    public Outcome buy(String pin, String ip, Form form) throws SQLException {
        if (!form.isValid()) {
            return new Refused(Codes.INVALID_REQUEST);
        }

        // Number 0 needs no query, so a buyer who has had no order in this sale is refused without one.
        int number = 0;
        for (int round = 0; round < ROUNDS_MAX; round++) {
            // Point 1. A refusal with an order does not end the click, because her next number may succeed.
            String orderId = orderNumber(pin, form.saleId(), number);
            Outcome outcome = reserve(Grab.order(orderId).pin(pin).ip(ip).revision(1), orderId, form);
            if (outcome instanceof Refused refused && refused.orderId() == null) {
                return refused;
            }

            // Point 2. qiang has an order under this number, so use the number up. Store the order only if she may pay.
            int counter = usedNumbers(pin, form.saleId());
            if (counter == number) {
                boolean mayPay = outcome instanceof PaymentPage && findObjection(pin, form) == null;
                boolean isFirst = useUp(orderId, pin, form, number, mayPay);
                if (isFirst && mayPay) {
                    return outcome;
                }
                // Never assume `number + 1`. Only a read that shows the new counter also shows another click's order.
                counter = usedNumbers(pin, form.saleId());
            }

            // Point 3. Only a number below the counter is used up. Another click may still store an order under others.
            for (int candidate : new TreeSet<>(List.of(number, counter - 1))) {
                if (candidate >= 0 && candidate < counter) {
                    cancelStrayHold(orderNumber(pin, form.saleId(), candidate));
                }
            }

            // Point 4.
            Refused objection = findObjection(pin, form);
            if (objection != null) {
                return objection;
            }
            number = counter;
        }
        return new Refused("try_again");
    }

    /** Call it after reading her counter. In the opposite order, a double click could store two orders. */
    private Refused findObjection(String pin, Form form) throws SQLException {
        String unpaid = "SELECT order_id FROM orders WHERE state = 'unpaid' AND sale_id = ? AND pin = ?";
        List<String> orderIds = db.query(unpaid, row -> row.getString("order_id"), form.saleId(), pin);
        return orderIds.isEmpty() ? checkStock(form) : new Refused("unpaid_order", null, orderIds.get(0));
    }

    /** The order's number is used up, so it never gets an order later. qiang refuses to cancel a sold order. */
    private void cancelStrayHold(String orderId) throws SQLException {
        String inUse = "SELECT * FROM orders WHERE order_id = ? AND state IN ('unpaid', 'paid')";
        if (db.query(inUse, ShopOrder::of, orderId).isEmpty()) {
            quick.cancel(orderId, Cancel.because(Cancel.Reason.DOWNSTREAM));
        }
    }

    /** The button "Pay". The library's rising revision holds an expired order again. */
    public Outcome pay(String pin, String ip, String orderId) throws SQLException {
        ShopOrder order = unpaidOrder(pin, orderId);
        if (order == null) {
            return new Refused("not_unpaid");
        }

        Refused shortage = checkStock(order.form());
        return shortage != null ? shortage : reserve(Grab.order(orderId).pin(pin).ip(ip), orderId, order.form());
    }

    /** The button "Cancel" passes USER, and staff DOWNSTREAM. Returns false if the order is no longer unpaid. */
    public boolean cancel(String pin, String orderId, Cancel.Reason reason) throws SQLException {
        if (unpaidOrder(pin, orderId) == null) {
            return false;
        }

        // qiang comes first, so after a failure her next click still finds the order.
        // After a refusal, the order is either paid or unknown to qiang, and has no hold.
        quick.cancel(orderId, Cancel.because(reason));

        // If this changes the order, give its coupon and ordinary goods back in the same transaction.
        return db.update("UPDATE orders SET state = 'cancelled' WHERE order_id = ? AND state = 'unpaid'", orderId);
    }

    /**
     * For an order that locks a coupon or ordinary goods. Your timer repeats this until the order is
     * no longer `unpaid`. Pause the timer while your webhook is down.
     */
    public boolean cancelIfExpired(String pin, String orderId) throws SQLException {
        // The order's age says nothing, because Pay and a hold of expiry both move its deadline.
        Order order = findOrder(orderId);
        if (order != null) {
            boolean isReturned = order.state().equals("returned");
            if (!isReturned || clock.instant().isBefore(order.closedAt().plus(NOTICE_DELAY_MAX))) {
                return false;
            }
        }

        return cancel(pin, orderId, Cancel.Reason.DOWNSTREAM);
    }

    /** Returns null if qiang does not know the order. */
    private Order findOrder(String orderId) {
        try {
            return qiang.getOrder(orderId);
        } catch (ApiException error) {
            if (error.code().equals(Codes.ORDER_NOT_FOUND)) {
                return null;
            }
            throw error;
        }
    }

    private ShopOrder unpaidOrder(String pin, String orderId) throws SQLException {
        String unpaid = "SELECT * FROM orders WHERE order_id = ? AND pin = ? AND state = 'unpaid'";
        return db.query(unpaid, ShopOrder::of, orderId, pin).stream().findFirst().orElse(null);
    }

    /** Returns null if the sale's stock has her units. */
    private Refused checkStock(Form form) throws SQLException {
        long units = unitsSetAside(form.saleId(), form.sku());
        return units < form.quantity() ? new Refused(Codes.SOLD_OUT, units, null) : null;
    }

    private long unitsSetAside(String saleId, String sku) throws SQLException {
        List<Stock> stock = db.query("SELECT * FROM sales WHERE sale_id = ? AND sku = ?", Stock::of, saleId, sku);
        return stock.isEmpty() ? 0 : stock.get(0).units();
    }

    private int usedNumbers(String pin, String saleId) throws SQLException {
        String counter = "SELECT used FROM order_counters WHERE pin = ? AND sale_id = ?";
        return db.query(counter, row -> row.getInt("used"), pin, saleId).stream().findFirst().orElse(0);
    }

    /** Every retry and device gets the same order id, until its number is used up. */
    private String orderNumber(String pin, String saleId, int number) {
        byte[] attempt = (pin + "\n" + saleId + "\n" + number).getBytes(StandardCharsets.UTF_8);
        try {
            Mac hmac = Mac.getInstance(secret.getAlgorithm());
            hmac.init(secret);
            return HexFormat.of().formatHex(hmac.doFinal(attempt), 0, 16);
        } catch (GeneralSecurityException error) {
            throw new IllegalStateException("every JDK has HmacSHA256", error);
        }
    }

    /** A refusal has the order's id if qiang already knows this number. */
    private Outcome reserve(Grab grab, String orderId, Form form) {
        Line line = new Line(form.saleId(), form.quantity(), form.cents(), CURRENCY);
        GrabResult result = quick.reserve(grab.channel(CHANNEL).line(line, List.of(form.sku())));
        if (result instanceof Grant grant) {
            return paymentPage(grant, form.cents());
        }

        Problem problem = ((Refusal) result).problem();
        String code = Boolean.TRUE.equals(problem.soldOut()) ? Codes.SOLD_OUT : problem.code();
        return new Refused(code, problem.remaining(), problem.order() == null ? null : orderId);
    }

    private PaymentPage paymentPage(Grant grant, long cents) {
        Instant safe = grant.payBy().minus(SETTLE_MARGIN);
        Instant earliest = clock.instant().plus(TIME_TO_PAY_MIN);
        boolean outlivesHold = safe.isBefore(earliest);

        String pageId = UUID.randomUUID().toString().replace("-", "");
        return new PaymentPage(grant.orderId(), cents, outlivesHold ? earliest : safe, outlivesHold, pageId);
    }

    /** Raises her counter. Returns false if another click was first. */
    private boolean useUp(String orderId, String pin, Form form, int number, boolean storesOrder) throws SQLException {
        String start = "INSERT INTO order_counters VALUES (?, ?, 1)";
        String raise = "UPDATE order_counters SET used = used + 1 WHERE pin = ? AND sale_id = ? AND used = ?";
        String insert = "INSERT INTO orders (order_id, pin, sale_id, sku, quantity, unit_cents, state, kept)"
                + " VALUES (?, ?, ?, ?, ?, ?, 'unpaid', 0)";
        return db.unlessDuplicate(tx -> {
            boolean isFirst =
                    number == 0 ? tx.update(start, pin, form.saleId()) : tx.update(raise, pin, form.saleId(), number);
            if (isFirst && storesOrder) {
                tx.update(insert, orderId, pin, form.saleId(), form.sku(), form.quantity(), form.unitCents());
            }
            return isFirst;
        });
    }

    // Payments and refunds.

    /**
     * The provider's webhook, for a sale's orders alone. Only the first notice of a payment counts.
     *
     * <p>A notice may never arrive, so ask the provider about each page that has ended. If the page
     * was paid, call this with the {@code paymentId} that its notice carries. With another id, a late
     * notice would be refunded.
     */
    public void recordPayment(String orderId, String paymentId, long cents) throws SQLException {
        String pay = "UPDATE orders SET state = 'paid', payment_id = ?, paid_at = ?"
                + " WHERE order_id = ? AND state = 'unpaid' AND quantity * unit_cents = ?";
        db.unlessDuplicate(tx -> {
            tx.update("INSERT INTO payments VALUES (?)", paymentId);
            if (tx.update(pay, paymentId, clock.instant().toString(), orderId, cents)) {
                return true;
            }

            if (tx.query("SELECT * FROM orders WHERE order_id = ?", ShopOrder::of, orderId).isEmpty()) {
                // Another site may share the provider's account, or a restore may have lost the order.
                // Log before the commit, because a repeated notice does not get this far after it.
                String message = "payment %s is for the unknown order %s, and needs a person";
                LOG.log(Level.ERROR, message.formatted(paymentId, orderId));
            } else {
                queueRefund(tx, new Refund(paymentId, paymentId, cents), "unexpected_payment");
            }
            return true;
        });
    }

    /** Nothing more is shipped or refunded for this payment, even if its notice comes later. */
    public void recordChargeback(String paymentId) throws SQLException {
        // This waits for a running notice. It is a transaction of its own, because a duplicate key aborts one.
        db.unlessDuplicate(tx -> tx.update("INSERT INTO payments VALUES (?)", paymentId));

        String stop = "UPDATE orders SET state = 'charged_back' WHERE payment_id = ? AND state IN ('paid', 'settled')";
        db.transaction(tx -> {
            tx.update(stop, paymentId);
            return tx.update("DELETE FROM refunds WHERE payment_id = ? AND sent = 0", paymentId);
        });
    }

    /** Call it several times a second. An order that fails is tried again in the next call. */
    public void settlePayments() throws SQLException {
        for (ShopOrder order : db.query("SELECT * FROM orders WHERE state = 'paid'", ShopOrder::of)) {
            try {
                settle(order);
            } catch (ApiException error) {
                LOG.log(Level.ERROR, "cannot settle order " + order.id() + ", which needs a person: " + error);
            } catch (QiangException error) {
                LOG.log(Level.WARNING, "cannot settle order " + order.id() + " yet: " + error);
            }
        }
    }

    private void settle(ShopOrder order) throws SQLException {
        Form form = order.form();

        // Without the sale's stock she gets only a refund, so qiang must not count a sale.
        String stock = "SELECT * FROM sales WHERE sale_id = ? AND sku = ?";
        if (db.query(stock, Stock::of, form.saleId(), form.sku()).isEmpty()) {
            storeResult(order, 0, "out_of_stock");
            return;
        }

        List<Line> paid = List.of(new Line(form.saleId(), form.quantity()));
        Settlement settled = qiang.settle(order.id(), paid);
        long sold = settled.sold().stream().mapToLong(Line::quantity).sum();
        storeResult(order, sold, settled.unsoldReasons().getOrDefault(form.saleId(), "unsold"));
    }

    private void storeResult(ShopOrder order, long sold, String unsoldReason) throws SQLException {
        Form form = order.form();
        db.transaction(tx -> {
            if (!tx.update("UPDATE orders SET state = 'settled' WHERE order_id = ? AND state = 'paid'", order.id())) {
                return false;
            }

            String take = "UPDATE sales SET units = units - ? WHERE sale_id = ? AND sku = ? AND units >= ?";
            long kept = tx.update(take, sold, form.saleId(), form.sku(), sold) ? sold : 0;
            tx.update("UPDATE orders SET kept = ? WHERE order_id = ?", kept, order.id());

            long cents = (form.quantity() - kept) * form.unitCents();
            Refund refund = new Refund(order.paymentId(), order.paymentId(), cents);
            queueRefund(tx, refund, kept < sold ? "out_of_stock" : unsoldReason);
            return true;
        });
    }

    private static void queueRefund(Database.Transaction tx, Refund refund, String reason) throws SQLException {
        if (refund.cents() > 0) {
            String insert = "INSERT INTO refunds VALUES (?, ?, ?, ?, 0)";
            tx.update(insert, refund.refundId(), refund.paymentId(), refund.cents(), reason);
        }
    }

    /**
     * Call it from a second worker, so that refunds never wait for qiang. It retries for ever, so a
     * person must take over before the provider forgets the idempotency key (24 hours).
     */
    public void sendRefunds(Consumer<Refund> provider) throws SQLException {
        List<Refund> queued = db.query(
                "SELECT * FROM refunds WHERE sent = 0",
                row -> new Refund(row.getString("refund_id"), row.getString("payment_id"), row.getLong("cents")));

        for (Refund refund : queued) {
            try {
                provider.accept(refund);
                db.update("UPDATE refunds SET sent = 1 WHERE refund_id = ?", refund.refundId());
            } catch (RuntimeException error) {
                LOG.log(Level.WARNING, "cannot refund payment " + refund.paymentId() + " yet", error);
            }
        }
    }

    // What staff do.

    /** The buyer returns her order. Returns false unless it is settled. */
    public boolean takeBack(String orderId) throws SQLException {
        return db.transaction(tx -> {
            if (!tx.update("UPDATE orders SET state = 'returned' WHERE order_id = ? AND state = 'settled'", orderId)) {
                return false;
            }

            ShopOrder order = tx.query("SELECT * FROM orders WHERE order_id = ?", ShopOrder::of, orderId).get(0);
            tx.update("UPDATE products SET units = units + ? WHERE sku = ?", order.kept(), order.form().sku());
            long cents = order.kept() * order.form().unitCents();
            queueRefund(tx, new Refund("return-" + order.paymentId(), order.paymentId(), cents), "returned");
            return true;
        });
    }

    /**
     * Only a person calls this, for a `paid` order that `qiang order recover` has refused to book. It
     * cancels the order in qiang, so the next settle sells nothing, and refunds her. Returns null then.
     */
    public Refused refundUnbooked(String orderId) throws SQLException {
        List<ShopOrder> paid =
                db.query("SELECT * FROM orders WHERE order_id = ? AND state = 'paid'", ShopOrder::of, orderId);
        if (paid.isEmpty()) {
            return new Refused("not_paid");
        }
        if (findOrder(orderId) != null) {
            return new Refused("will_be_settled");
        }

        // If the order was booked meanwhile, qiang refuses this, and she gets her units.
        OrderResult result = qiang.abandon(orderId, List.of(paid.get(0).form().saleId()));
        return result.ok() ? null : new Refused(result.code());
    }

    /** Call it before you create the sale in qiang, and before you add units there. */
    public void setAside(String saleId, String sku, int units) throws SQLException {
        String start = "INSERT INTO sales VALUES (?, ?, ?)";
        String add = "UPDATE sales SET units = units + ? WHERE sale_id = ? AND sku = ?";
        String take = "UPDATE products SET units = units - ? WHERE sku = ? AND units >= ?";
        db.transaction(tx -> {
            boolean isNew = tx.query("SELECT * FROM sales WHERE sale_id = ?", Stock::of, saleId).isEmpty();
            boolean isAdded = isNew ? tx.update(start, saleId, sku, units) : tx.update(add, units, saleId, sku);
            if (!isAdded || !tx.update(take, units, sku, units)) {
                throw new IllegalArgumentException(saleId + " has another SKU, or the stock lacks units of " + sku);
            }
            return true;
        });
    }

    /** Call it once a minute for each row of `sales`. Returns true once the sale is closed. */
    public boolean closeSale(String saleId) throws SQLException {
        // The stock comes first. In the opposite order, a purchase between the two reads would look like a shortage.
        List<Stock> stock = db.query("SELECT * FROM sales WHERE sale_id = ?", Stock::of, saleId);
        int units = stock.isEmpty() ? 0 : stock.get(0).units();

        Promotion sale = findPromotion(saleId);
        if (sale == null) {
            // Staff may be about to create it.
            if (!stock.isEmpty()) {
                String message = "cannot close the sale %s: qiang does not know it, so %s units stay set aside."
                        + " Create the sale, or release them";
                LOG.log(Level.WARNING, message.formatted(saleId, units));
            }
            return stock.isEmpty();
        }

        if (!List.of("ended", "deleted").contains(sale.state())) {
            // Move no stock here, because the sale's stock is the only cap on a mistyped quantity.
            long missing = sale.remaining() + sale.held() - units;
            if (missing > 0) {
                String message = "cannot ship all of the sale %s: qiang has %s more units than are set aside."
                        + " Set them aside, or lower its quantity";
                LOG.log(Level.ERROR, message.formatted(saleId, missing));
            }
            return false;
        }

        // The orders come after qiang, because a hold may have become a payment meanwhile.
        String settling = "SELECT * FROM orders WHERE state = 'paid' AND sale_id = ?";
        if (sale.held() > 0 || !db.query(settling, ShopOrder::of, saleId).isEmpty()) {
            return false;
        }

        release(saleId);
        return true;
    }

    /** Moves the sale's stock back. Call it yourself only for a discarded sale that will not return. */
    public void release(String saleId) throws SQLException {
        db.transaction(tx -> {
            for (Stock left : tx.query("SELECT * FROM sales WHERE sale_id = ? FOR UPDATE", Stock::of, saleId)) {
                tx.update("DELETE FROM sales WHERE sale_id = ?", saleId);
                tx.update("UPDATE products SET units = units + ? WHERE sku = ?", left.units(), left.sku());
            }
            return true;
        });
    }

    /** Returns null if qiang does not know the sale. */
    private Promotion findPromotion(String saleId) {
        try {
            return qiang.getPromotion(saleId);
        } catch (ApiException error) {
            if (error.code().equals(Codes.PROMOTION_NOT_FOUND)) {
                return null;
            }
            throw error;
        }
    }

    /**
     * Optional: puts returned units back on sale, once you have set them aside again. It needs the
     * role {@code support}. Run it again until it no longer throws.
     */
    public void resell(String orderId, String promotionId, long kept) {
        Order order = findOrder(orderId);
        if (order == null) {
            return;
        }

        boolean hasMore =
                order.items().stream().anyMatch(it -> it.promotionId().equals(promotionId) && it.quantity() > kept);
        if (hasMore && order.state().equals("confirmed")) {
            qiang.changeOrder(orderId, new OrderChange().keep(promotionId, kept).refund(true));
        }
    }
}
