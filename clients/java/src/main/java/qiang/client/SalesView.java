package qiang.client;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.regex.Pattern;
import qiang.client.SalesPages.Clock;
import qiang.client.SalesPages.Page;
import qiang.client.SalesPages.Sale;

/** The running and next sales of one channel, in memory. No read waits for qiang. Share it among all threads. */
public final class SalesView implements AutoCloseable {
    /** The pause between two polls. It is up to half of this shorter or longer, so that a poll meets a sale's start. */
    private static final long POLL_INTERVAL_NANOS = Duration.ofSeconds(1).toNanos();

    /** Without a successful poll for this long, nothing can be bought. It allows for a failover during a poll. */
    private static final long FRESH_NANOS = Duration.ofSeconds(5).toNanos();

    private static final long WAIT_STEP_MS = 10;

    private static final Pattern CURRENCY = Pattern.compile("[A-Z]{3}");

    private static final Comparator<Availability> BEST_FIRST = Comparator
            .comparing((Availability sale) -> Codes.DRAW_PENDING.equals(sale.reason()))
            .thenComparingLong(sale -> sale.json.number("current_price_cents"));

    /** {@code nextStart} is null if no sale is scheduled. */
    private record Index(Map<String, List<Sale>> bySku, Instant nextStart) {}

    /** It never changes. The pages are stored by the value of "after" that reads them. */
    private record Snapshot(Map<String, Page> pages, Index index, Clock clock, long readAt, QiangException error) {}

    private final Session session;
    private final Transport transport;
    private final SalesPages source;
    private final Duration timeout;
    private final AtomicBoolean hasLoggedSku = new AtomicBoolean();
    private final AtomicBoolean hasLoggedCurrency = new AtomicBoolean();
    private volatile Snapshot snapshot;
    private volatile boolean closed;

    /** The read of the latest page, or null. Used on the event loop. */
    private Call call;

    SalesView(Session session, Transport transport, Duration timeout, String channel) {
        this.session = session;
        this.transport = transport;
        this.timeout = timeout;
        source = new SalesPages(transport, Objects.requireNonNull(channel, "channel"));
        Clock own = new Clock(Instant.now(), System.nanoTime());
        snapshot = new Snapshot(Collections.emptyMap(), new Index(Map.of(), null), own, 0, null);
    }

    /** False until the first load. The view is empty until then, whatever is on sale. */
    public boolean loaded() {
        return !snapshot.pages().isEmpty();
    }

    /** True before the first load, in an outage and after {@link #close}. Nothing is buyable then. */
    public boolean stale() {
        return isStale(snapshot);
    }

    /** Why the last poll failed. Null if it succeeded, or if none has ended yet. */
    public QiangException error() {
        return snapshot.error();
    }

    /** The time on qiang's clock, for countdowns. Before the first load, it is this machine's. */
    public Instant serverTime() {
        return snapshot.clock().now();
    }

    /** The running and the next sales of a SKU, by start time. */
    public List<Availability> sales(String skuId) {
        if (skuId == null) {
            logOnce(hasLoggedSku, "cannot find a sale, because the SKU is not a string: null");
        }
        Snapshot current = snapshot;
        boolean isStale = isStale(current);
        List<Availability> sales = new ArrayList<>();
        for (Sale sale : current.index().bySku().getOrDefault(skuId, List.of())) {
            if (current.clock().now().isBefore(sale.end())) {
                sales.add(isStale ? markedStale(sale.availability()) : sale.availability());
            }
        }
        return sales;
    }

    /** The sale with the lowest price that applies now, or empty for the usual price. A pending draw comes last. */
    public Optional<Availability> bestOffer(String skuId, String currency) {
        if (currency == null || !CURRENCY.matcher(currency).matches()) {
            String message = "cannot find an offer, because the currency is not three capital letters such as USD: ";
            logOnce(hasLoggedCurrency, message + currency);
        }
        return sales(skuId).stream()
                .filter(sale -> "promotion".equals(sale.priceState()) && currency.equals(sale.currency()))
                .min(BEST_FIRST);
    }

    /** Returns false if the view is still stale after that time. */
    public boolean waitUntilFresh(Duration wait) throws InterruptedException {
        for (long start = System.nanoTime(); stale(); Thread.sleep(WAIT_STEP_MS)) {
            if (isClosed() || Duration.ofNanos(System.nanoTime() - start).compareTo(wait) >= 0) {
                return false;
            }
        }
        return true;
    }

    /** Stops the polls. Closing the client does so too. */
    @Override
    public void close() {
        closed = true;
        if (!session.isClosing()) {
            transport.loop.execute(() -> Optional.ofNullable(call).ifPresent(Call::abort));
        }
    }

    /** Runs on the event loop. */
    void poll() {
        if (isClosed()) {
            return;
        }
        Snapshot last = snapshot;
        read(last, new LinkedHashMap<>(), null).exceptionally(error -> failed(last, error)).thenAccept(next -> {
            if (isClosed()) {
                return;
            }
            snapshot = next;
            if (next.error() != null && last.error() == null) {
                String message = "cannot read the current sales, so none is buyable for now: ";
                Session.LOG.log(System.Logger.Level.WARNING, message + next.error().getMessage());
            }
            transport.pause(new CompletableFuture<>(), pauseNanos(next)).thenRun(this::poll);
        });
    }

    /** A shop repeats a wrong argument on every page. */
    private static void logOnce(AtomicBoolean hasLogged, String message) {
        if (!hasLogged.getAndSet(true)) {
            Session.LOG.log(System.Logger.Level.WARNING, message);
        }
    }

    private boolean isClosed() {
        return closed || session.isClosing();
    }

    private boolean isStale(Snapshot current) {
        return isClosed() || current.pages().isEmpty() || current.error() != null
                || System.nanoTime() - current.readAt() >= FRESH_NANOS;
    }

    /** Adds the page after this cursor, and all later ones. */
    private CompletableFuture<Snapshot> read(Snapshot last, Map<String, Page> pages, String after) {
        call = new Call(System.nanoTime() + timeout.toNanos(), null);
        return call.run(transport.loop, source.read(after, last.pages().get(after))).thenCompose(page -> {
            // A node without a leader may know less than the view does.
            if (page.isStale() && !last.pages().isEmpty()) {
                throw noLeader();
            }
            pages.put(after, page);
            if (!pages.containsKey(page.next())) {
                return read(last, pages, page.next());
            }
            Index index = areSame(pages, last.pages()) ? last.index() : indexOf(pages);
            QiangException error = pages.values().stream().anyMatch(Page::isStale) ? noLeader() : null;
            Snapshot next = new Snapshot(pages, index, page.clock(), System.nanoTime(), error);
            return CompletableFuture.completedFuture(next);
        });
    }

    private static QiangException noLeader() {
        return new UnavailableException("no node has a leader", null);
    }

    private static Snapshot failed(Snapshot last, Throwable thrown) {
        Throwable cause = thrown instanceof CompletionException ? thrown.getCause() : thrown;
        QiangException error =
                cause instanceof QiangException own ? own : new UnavailableException(cause.toString(), cause);
        return new Snapshot(last.pages(), last.index(), last.clock(), last.readAt(), error);
    }

    private static boolean areSame(Map<String, Page> pages, Map<String, Page> known) {
        return pages.keySet().equals(known.keySet())
                && pages.keySet().stream().allMatch(after -> pages.get(after).sales() == known.get(after).sales());
    }

    private static Index indexOf(Map<String, Page> pages) {
        List<Sale> sales = new ArrayList<>();
        pages.values().forEach(page -> sales.addAll(page.sales()));
        // The pages are sorted by id, and the sort is stable.
        sales.sort(Comparator.comparing(Sale::start));
        Map<String, List<Sale>> bySku = new HashMap<>();
        Instant nextStart = null;
        for (Sale sale : sales) {
            for (Object skuId : sale.availability().json.list("sku_ids")) {
                List<Sale> own = bySku.computeIfAbsent(String.valueOf(skuId), key -> new ArrayList<>(2));
                if (own.isEmpty() || own.get(own.size() - 1) != sale) {
                    own.add(sale);
                }
            }
            if (nextStart == null && "scheduled".equals(sale.availability().state())) {
                nextStart = sale.availability().startsAt();
            }
        }
        return new Index(bySku, nextStart);
    }

    private static long pauseNanos(Snapshot current) {
        Instant now = current.clock().now();
        Instant start = current.index().nextStart();
        if (current.error() != null || start == null || start.isAfter(now.plusNanos(POLL_INTERVAL_NANOS * 3 / 2))) {
            return POLL_INTERVAL_NANOS;
        }
        boolean isTooSoon = start.isBefore(now.plusNanos(POLL_INTERVAL_NANOS / 2));
        return isTooSoon ? POLL_INTERVAL_NANOS / 2 : Duration.between(now, start).toNanos();
    }

    /** As in a stale list from a node. */
    private static Availability markedStale(Availability sale) {
        Map<Object, Object> fields = new LinkedHashMap<>(sale.json.fields());
        fields.putAll(Map.of("buyable", false, "waiting_list_open", false, "stale", true));
        fields.putIfAbsent("reason", Codes.UNAVAILABLE);
        return new Availability(new JsonObject(fields));
    }
}
