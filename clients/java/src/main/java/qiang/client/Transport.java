package qiang.client;

import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublisher;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import java.util.function.Supplier;
import javax.net.ssl.SSLHandshakeException;

/**
 * Sends one request, and a copy to another node if the first node is silent and fails a health check. Used on the
 * event loop.
 */
final class Transport {
    private static final String USER_AGENT = "qiang-java/0.3.0";

    /** The most copies of one request that are in flight at a time. */
    private static final int COPIES_MAX = 3;

    /** After this many hedge delays, the connection counts as lost even though its node is ready. */
    private static final int STALL_DELAYS = 10;

    /** The shortest interval between health checks during a long poll. */
    private static final long LONG_POLL_CHECK_NANOS = Duration.ofSeconds(1).toNanos();

    final Nodes nodes;
    final EventLoop loop;
    final Consumer<Attempt> onAttempt;
    private final HttpClient http;
    private final Supplier<String> tokens;
    private final Duration hedgeDelay;
    private final Set<Exchange> open = new HashSet<>();
    private final Set<CompletableFuture<Void>> pauses = new HashSet<>();
    boolean closed;

    Transport(Nodes nodes, EventLoop loop, HttpClient http, QiangClient.Builder options) {
        this.nodes = nodes;
        this.loop = loop;
        this.http = http;
        tokens = options.tokens;
        hedgeDelay = options.hedgeDelay;
        onAttempt = options.onAttempt;
    }

    /** Null means no token. */
    static String checkedToken(String token) {
        if (token != null && !token.matches("[!-~]+")) {
            throw new IllegalArgumentException("the token must be printable ASCII without whitespace");
        }
        return token;
    }

    /** Completes with the first reply, when the call expires at the latest. Fills in the trace. */
    CompletableFuture<Reply> exchange(Request request, Call call, Trace trace) {
        if (closed || call.expired) {
            String detail = closed ? "the client is closed" : "the request was not sent";
            return CompletableFuture.completedFuture(Reply.failure(detail, false));
        }
        String token;
        try {
            token = checkedToken(tokens.get());
        } catch (RuntimeException error) {
            return CompletableFuture.completedFuture(Reply.failure("the token callback failed: " + error, false));
        }
        call.trace = trace;
        Exchange exchange = new Exchange(request, token, call, trace);
        exchange.sendCopy();
        open.add(exchange);
        return exchange.first.thenApply(reply -> {
            open.remove(exchange);
            exchange.pending.forEach(work -> work.cancel(true));
            exchange.timer.cancel(false);
            if (reply == null && !call.aborted) {
                nodes.failed(exchange.node);
            }
            return reply == null
                    ? Reply.failure(exchange.node.url + " did not respond", true)
                    : reply.uncertainIf(exchange.copies > 1);
        });
    }

    /** Completes early if the call expires or the client is closed. */
    CompletableFuture<Void> pause(Call call, long nanos) {
        CompletableFuture<Void> pause = call.newWait();
        Future<?> timer = loop.schedule(() -> pause.complete(null), nanos);
        pauses.add(pause);
        return pause.thenRun(() -> {
            pauses.remove(pause);
            timer.cancel(false);
        });
    }

    void close() {
        closed = true;
        List.copyOf(open).forEach(exchange -> exchange.first.complete(Reply.failure("the client is closed", true)));
        List.copyOf(pauses).forEach(pause -> pause.complete(null));
    }

    /** A random UUID could block the event loop while it waits for entropy. */
    private static String newRequestId() {
        ThreadLocalRandom random = ThreadLocalRandom.current();
        return HexFormat.of().toHexDigits(random.nextLong()) + HexFormat.of().toHexDigits(random.nextLong());
    }

    private static Reply toReply(Nodes.Node node, HttpResponse<String> response, Throwable error) {
        if (error != null) {
            Throwable cause = error instanceof CompletionException ? error.getCause() : error;
            boolean notSent = cause instanceof ConnectException
                    || cause instanceof HttpConnectTimeoutException
                    || cause instanceof SSLHandshakeException;
            return Reply.failure(node.url + ": " + cause, !notSent);
        }
        Duration retryAfter = response.headers()
                .firstValue("retry-after")
                .filter(seconds -> seconds.matches("[0-9]{1,9}"))
                .map(seconds -> Duration.ofSeconds(Long.parseLong(seconds)))
                .orElse(null);
        return Reply.of(response.statusCode(), JsonParser.parse(response.body()), retryAfter, node);
    }

    /** The copies of one request. */
    private final class Exchange {
        private final Request request;
        private final String token;
        private final String traceparent;
        private final Trace trace;
        private final String requestId = newRequestId();
        private final CompletableFuture<Reply> first;
        private final List<Future<?>> pending = new ArrayList<>();
        private Future<?> timer;
        private int copies;

        /** The node of the latest copy, and when that copy counts as stalled. */
        private Nodes.Node node;

        private long stalledAt;

        Exchange(Request request, String token, Call call, Trace trace) {
            this.request = request;
            this.token = token;
            this.trace = trace;
            traceparent = call.traceparent;
            first = call.newWait();
            trace.requestId = requestId;
        }

        private HttpRequest.Builder newRequest(String path) {
            HttpRequest.Builder builder = HttpRequest.newBuilder(URI.create(node.url + path))
                    .header("Content-Type", request.contentType())
                    .header("User-Agent", USER_AGENT)
                    .header("X-Request-Id", requestId);
            if (traceparent != null) {
                builder.header("traceparent", traceparent);
            }
            return token == null ? builder : builder.header("Authorization", "Bearer " + token);
        }

        void sendCopy() {
            copies++;
            node = request.anyNode() ? nodes.pickAny() : nodes.pick(request.node());
            trace.node = node;
            stalledAt = System.nanoTime() + request.longPoll().toNanos() + STALL_DELAYS * hedgeDelay.toNanos();
            BodyPublisher body =
                    request.body() == null ? BodyPublishers.noBody() : BodyPublishers.ofString(request.body());
            HttpRequest copy = newRequest(request.path()).method(request.method(), body).build();
            Nodes.Node target = node;
            CompletableFuture<HttpResponse<String>> sent = http.sendAsync(copy, BodyHandlers.ofString());
            pending.add(sent);
            sent.whenComplete((response, error) -> {
                // The response is parsed outside the event loop.
                Reply reply = toReply(target, response, error);
                String leader = error == null ? response.headers().firstValue("qiang-leader").orElse("") : "";
                // A gateway may have replaced the id.
                String id = error == null ? response.headers().firstValue("x-request-id").orElse(requestId) : requestId;
                loop.execute(() -> onReply(target, reply, leader, id));
            });
            scheduleCheck();
        }

        private void onReply(Nodes.Node from, Reply reply, String leader, String id) {
            if (first.isDone()) {
                return;
            }
            trace.node = from;
            trace.requestId = id;
            if (reply.isNodeFailure()) {
                nodes.failed(from);
            } else if (request.anyNode()) {
                nodes.served(from);
            } else {
                nodes.responded(from, leader);
            }
            first.complete(reply);
        }

        private void scheduleCheck() {
            long delay = Math.max(hedgeDelay.toNanos(), request.longPoll().isZero() ? 0 : LONG_POLL_CHECK_NANOS);
            timer = loop.schedule(this::check, delay);
        }

        private void check() {
            HttpRequest check = newRequest("/readyz").timeout(hedgeDelay).build();
            CompletableFuture<HttpResponse<Void>> sent = http.sendAsync(check, BodyHandlers.discarding());
            pending.add(sent);
            sent.handle((response, error) -> error == null && response.statusCode() < 500)
                    .thenAcceptAsync(this::onChecked, loop);
        }

        private void onChecked(boolean ready) {
            if (first.isDone()) {
                return;
            }
            if (ready && System.nanoTime() - stalledAt < 0) {
                scheduleCheck();
                return;
            }
            nodes.failed(node);
            if (request.effect() != Request.Effect.ONCE && copies < COPIES_MAX) {
                sendCopy();
            }
        }
    }
}
