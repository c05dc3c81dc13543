package qiang.client;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/**
 * A blocking client for one cluster. {@link #async} has the same calls with futures.
 *
 * <p>Create one client and share it among all threads: only the calls of one client are batched together. Every call
 * may throw a {@link QiangException}. An interrupt has the same effect as reaching the timeout.
 */
public final class QiangClient implements AutoCloseable {
    private final Session session;
    private final Operations operations;
    private final Duration timeout;

    private QiangClient(Session session, Duration timeout) {
        this.session = session;
        this.operations = session.operations;
        this.timeout = timeout;
    }

    /** Takes the URL of each node, such as {@code http://10.0.0.1:7400}. */
    public static Builder builder(List<String> nodes) {
        return new Builder(nodes);
    }

    /** A view of this client whose calls have another timeout. It shares the connections and the batches. */
    public QiangClient withTimeout(Duration timeout) {
        return new QiangClient(session, checked("timeout", timeout));
    }

    /** A view of this client that returns futures. */
    public AsyncQiangClient async() {
        return new AsyncQiangClient(session, timeout);
    }

    /**
     * Makes the order hold exactly these items, whatever it held before. Call it at each checkout. No items release
     * everything. A refusal changes nothing.
     */
    public GrabResult reserve(Grab cart) {
        return session.block(timeout, operations.reserve(cart));
    }

    /**
     * Reports a payment, and makes the order final: it confirms as much of the paid lines as possible, and cancels the
     * order if that is nothing. It never cancels a confirmed order. Repeating it is safe. An exception, also for
     * {@code order_not_found}, is no reason for a refund.
     */
    public Settlement settle(String orderId, Collection<Line> paid) {
        return settle(orderId, paid, Map.of());
    }

    /** Like {@link #settle(String, Collection)}, and names the keys that paid, such as the fingerprint of a card. */
    public Settlement settle(String orderId, Collection<Line> paid, Map<String, String> keys) {
        return session.block(timeout, operations.settle(orderId, paid, keys));
    }

    /** Reserves stock for an order. A refusal such as {@code sold_out} is a result, not an exception. */
    public GrabResult grab(Grab grab) {
        return session.block(timeout, operations.grab(grab));
    }

    /** Like {@link #grab} for one promotion, but joins its waiting list or enters its draw if it gets no units. */
    public GrabOrWaitResult grabOrWait(Grab grab) {
        return session.block(timeout, operations.grabOrWait(grab));
    }

    /** Marks all that an order holds as paid. For a cart, or after {@link #reserve}, use {@link #settle}. */
    public OrderResult confirm(String orderId) {
        return session.block(timeout, operations.confirm(orderId));
    }

    /** Marks only these items as paid. Unlike {@link #settle}, it leaves a refused order as it is. */
    public OrderResult confirmItems(String orderId, Collection<Line> items) {
        return session.block(timeout, operations.confirmItems(orderId, items));
    }

    /** Releases all units of an order. */
    public OrderResult cancel(String orderId, Cancel cancel) {
        return session.block(timeout, operations.cancel(orderId, cancel));
    }

    /**
     * Gives up an order id for good: releases its units, or blocks a grab that has not arrived yet. The promotions are
     * those of the grab. A confirmed order stays, and the result is {@code order_confirmed}.
     */
    public OrderResult abandon(String orderId, Collection<String> promotionIds) {
        return session.block(timeout, operations.abandon(orderId, promotionIds));
    }

    /** Reads an order. */
    public Order getOrder(String orderId) {
        return session.block(timeout, operations.getOrder(orderId));
    }

    /** Releases or takes units, moves the deadline or transfers the order. Not retried after an unknown outcome. */
    public OrderResult changeOrder(String orderId, OrderChange change) {
        return session.block(timeout, operations.changeOrder(orderId, change));
    }

    /** Creates a promotion. Creating it again with the same values is not an error. */
    public Promotion createPromotion(NewPromotion promotion) {
        return session.block(timeout, operations.createPromotion(promotion));
    }

    /** Reads a promotion. */
    public Promotion getPromotion(String promotionId) {
        return session.block(timeout, operations.getPromotion(promotionId));
    }

    /** Changes single fields, such as one limit, and keeps the others. Not retried after an unknown outcome. */
    public Promotion mergePromotion(String promotionId, PromotionPatch patch) {
        return session.block(timeout, operations.mergePromotion(promotionId, patch));
    }

    /** Pauses a sale. Not retried after an unknown outcome. */
    public Promotion stopPromotion(String promotionId) {
        return session.block(timeout, operations.stopPromotion(promotionId));
    }

    /** Continues a sale. Not retried after an unknown outcome. */
    public Promotion resumePromotion(String promotionId) {
        return session.block(timeout, operations.resumePromotion(promotionId));
    }

    /** Ends a sale and releases its held orders, and with {@code refund} its paid orders. */
    public Promotion callOffPromotion(String promotionId, boolean refund) {
        return session.block(timeout, operations.callOffPromotion(promotionId, refund));
    }

    /** Deletes a promotion. Its orders remain. */
    public Promotion deletePromotion(String promotionId) {
        return session.block(timeout, operations.deletePromotion(promotionId));
    }

    /** The state, stock and price for a product page. The data can be up to 2 s old. */
    public Availability availability(String promotionId) {
        return session.block(timeout, operations.availability(promotionId));
    }

    /** Like {@link #availability}, and shows what a buyer on this sales channel gets. */
    public Availability availabilityOn(String promotionId, String channel) {
        return session.block(timeout, operations.availabilityOn(promotionId, channel));
    }

    /**
     * The running and coming promotions of some SKUs, and some promotions by id: up to 100 ids together. The data can
     * be up to 2 s old. It is older, and {@code stale}, only if no node has a leader.
     */
    public AvailabilityList availabilityList(Collection<String> skuIds, Collection<String> promotionIds) {
        return availabilityList(new AvailabilityQuery().skuIds(skuIds).promotionIds(promotionIds));
    }

    /** An availability list for one sales channel, or with only each SKU's running and next sale. */
    public AvailabilityList availabilityList(AvailabilityQuery query) {
        return session.block(timeout, operations.availabilityList(query));
    }

    /**
     * Removes a buyer's account from its orders, and returns their number. It cannot be undone. While the account has
     * held or waiting orders, it throws an {@link ApiException} with the code {@code open_orders}.
     */
    public long erase(String pin) {
        return session.block(timeout, operations.erase(pin));
    }

    /** Reads the matching orders page by page, also across a failover. The timeout applies to each page. */
    public Stream<Order> listOrders(OrderFilter filter) {
        return list("orders", filter.fields, Order::new);
    }

    /** Reads the matching promotions page by page. The timeout applies to each page. */
    public Stream<Promotion> listPromotions(PromotionFilter filter) {
        return filter.matchesNothing() ? Stream.empty() : list("promotions", filter.fields, Promotion::new);
    }

    /**
     * Keeps the running and next sales of a channel in memory, and polls them every second. Create one for each
     * channel. It does not wait for the first load.
     */
    public SalesView salesView(String channel) {
        return session.salesView(timeout, channel);
    }

    /** The change feed. */
    public ChangeFeed changes(FeedOptions options) {
        return new ChangeFeed(session, timeout, options);
    }

    /**
     * Rejects new calls on all views, and waits up to the timeout for calls on orders and for background cancels. Then
     * it ends the client's threads, and with them the polls of each {@link SalesView}.
     */
    @Override
    public void close() {
        session.close(timeout);
    }

    private <T> Stream<T> list(String name, Map<String, Object> filter, Function<JsonObject, T> convert) {
        Function<Request, Reply> read = request -> session.block(timeout, operations.send(request));
        return StreamSupport.stream(new Pages<>(read, name, filter, convert), false);
    }

    private static Duration checked(String name, Duration duration) {
        if (duration.isNegative() || duration.isZero() || duration.toDays() > 365) {
            throw new IllegalArgumentException(name + " must be positive and at most a year, not " + duration);
        }
        return duration;
    }

    /** The settings of a client. */
    public static final class Builder {
        final List<String> nodes;
        Supplier<String> tokens = () -> null;
        Supplier<String> traceparents = () -> null;
        Consumer<Attempt> onAttempt;
        SSLContext sslContext;
        Duration hedgeDelay = Duration.ofMillis(300);
        boolean cancelAbandoned;
        Executor executor;
        private Duration timeout = Duration.ofSeconds(10);

        private Builder(List<String> nodes) {
            this.nodes = List.copyOf(nodes);
        }

        /** The bearer token, or null for none. */
        public Builder token(String token) {
            Transport.checkedToken(token);
            return tokenSupplier(() -> token);
        }

        /** Returns the current token for each request. It runs on the client's own thread, and must not block. */
        public Builder tokenSupplier(Supplier<String> tokens) {
            this.tokens = Objects.requireNonNull(tokens, "tokens");
            return this;
        }

        /** Receives each attempt, for metrics or traces. It runs on the client's own thread, and must not block. */
        public Builder onAttempt(Consumer<Attempt> hook) {
            onAttempt = hook;
            return this;
        }

        /** Returns the W3C trace context of the current call, or null. It runs on the thread that makes the call. */
        public Builder traceparentSupplier(Supplier<String> traceparents) {
            this.traceparents = Objects.requireNonNull(traceparents, "traceparents");
            return this;
        }

        /** The TLS settings. The default is those of the JVM. */
        public Builder sslContext(SSLContext sslContext) {
            this.sslContext = sslContext;
            return this;
        }

        /** Trusts only the certificate authorities in this PEM file. */
        public Builder trust(Path pemFile) throws IOException, GeneralSecurityException {
            KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
            store.load(null, null);
            try (InputStream pem = Files.newInputStream(pemFile)) {
                for (Certificate certificate : CertificateFactory.getInstance("X.509").generateCertificates(pem)) {
                    store.setCertificateEntry("ca-" + store.size(), certificate);
                }
            }
            if (store.size() == 0) {
                throw new CertificateException(pemFile + " contains no certificate");
            }
            TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            trust.init(store);
            sslContext = SSLContext.getInstance("TLS");
            sslContext.init(null, trust.getTrustManagers(), null);
            return this;
        }

        /** The deadline of each call, including all retries. The default is 10 s. */
        public Builder timeout(Duration timeout) {
            this.timeout = checked("timeout", timeout);
            return this;
        }

        /** How long a node may be silent before a health check, and how long that may take. The default is 300 ms. */
        public Builder hedgeDelay(Duration hedgeDelay) {
            this.hedgeDelay = checked("hedgeDelay", hedgeDelay);
            return this;
        }

        /**
         * Whether to cancel a grab that may still be granted after its call has ended. The default is false. This is
         * safe only if you never repeat a grab, because an aborted repeat would cancel the first grant.
         */
        public Builder cancelAbandoned(boolean cancelAbandoned) {
            this.cancelAbandoned = cancelAbandoned;
            return this;
        }

        /**
         * Completes the futures of {@link AsyncQiangClient}, and so runs their callbacks. It must use threads of its
         * own. The default has one thread for each core.
         */
        public Builder executor(Executor executor) {
            this.executor = executor;
            return this;
        }

        /** Checks the node URLs. It does not connect yet. */
        public QiangClient build() {
            return new QiangClient(new Session(this), timeout);
        }
    }
}
