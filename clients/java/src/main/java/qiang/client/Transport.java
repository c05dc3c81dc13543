package qiang.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/**
 * Sends one request, and a copy to another node if the first node is silent and fails a health check. Used on the
 * event loop.
 */
final class Transport {
    private static final Pattern TOKEN = Pattern.compile("[!-~]+");

    /** The most copies of one request that are in flight at a time. */
    private static final int COPIES_MAX = 3;

    /** After this many hedge delays, the connection counts as lost even though its node is ready. */
    private static final int STALL_DELAYS = 10;

    /** The shortest interval between health checks during a long poll. */
    private static final long LONG_POLL_CHECK_NANOS = Duration.ofSeconds(1).toNanos();

    final Nodes nodes;
    final EventLoop loop;
    final Consumer<Attempt> onAttempt;
    final Http http;
    final Health health = new Health(this);
    final long hedgeDelayNanos;
    private final Supplier<String> tokens;
    private final Set<CompletableFuture<Void>> pauses = new HashSet<>();
    boolean closed;

    Transport(Nodes nodes, EventLoop loop, Http http, QiangClient.Builder options) {
        this.nodes = nodes;
        this.loop = loop;
        this.http = http;
        tokens = options.tokens;
        hedgeDelayNanos = options.hedgeDelay.toNanos();
        onAttempt = options.onAttempt;
    }

    /** Null means no token. */
    static String checkedToken(String token) {
        if (token != null && !TOKEN.matcher(token).matches()) {
            throw new IllegalArgumentException("the token must be printable ASCII without whitespace");
        }
        return token;
    }

    /** Runs the work with the current token, which may be null, unless the token callback fails. */
    <T> CompletableFuture<T> withToken(Function<Reply, T> onFailure, Function<String, CompletableFuture<T>> work) {
        String token;
        try {
            token = checkedToken(tokens.get());
        } catch (RuntimeException error) {
            Reply failure = Reply.failure("the token callback failed: " + error, false);
            return CompletableFuture.completedFuture(onFailure.apply(failure));
        }
        return work.apply(token);
    }

    /** Completes with the first reply, when the call expires at the latest. Fills in the trace. */
    CompletableFuture<Reply> exchange(Request request, Call call, Trace trace) {
        return withToken(failure -> failure, token -> exchange(request, call, trace, token));
    }

    CompletableFuture<Reply> exchange(Request request, Call call, Trace trace, String token) {
        if (closed || call.expired) {
            String detail = closed ? "the client is closed" : "the request was not sent";
            return CompletableFuture.completedFuture(Reply.failure(detail, false));
        }
        call.trace = trace;
        health.beginRequest();
        Exchange exchange = new Exchange(request, token, call, trace);
        exchange.sendCopy();
        return exchange.first.thenApply(reply -> {
            exchange.aborts.forEach(Runnable::run);
            exchange.timer.cancel();
            if (reply == null && !call.aborted) {
                health.failed(trace.node);
            }
            return reply == null
                    ? Reply.failure(trace.node.url + " did not respond", true)
                    : reply.uncertainIf(exchange.aborts.size() > 1);
        });
    }

    /** Completes early if the given future completes or the client is closed. */
    CompletableFuture<Void> pause(CompletableFuture<Void> pause, long nanos) {
        EventLoop.Timer timer = loop.schedule(() -> pause.complete(null), nanos);
        pauses.add(pause);
        return pause.thenRun(() -> {
            pauses.remove(pause);
            timer.cancel();
        });
    }

    void close() {
        closed = true;
        http.close();
        List.copyOf(pauses).forEach(pause -> pause.complete(null));
    }

    private static Reply toReply(Request request, Nodes.Node node, Http.Outcome outcome) {
        if (outcome instanceof Http.NoResponse failure) {
            return Reply.failure(node.url + ": " + failure.error(), failure.sent());
        }
        Http.Response response = (Http.Response) outcome;
        if (response.status() == 304 && request.etag() != null) {
            return Reply.unchanged(node);
        }
        String seconds = response.headers().get("retry-after");
        Duration retryAfter =
                seconds != null && seconds.matches("[0-9]{1,9}") ? Duration.ofSeconds(Long.parseLong(seconds)) : null;
        return Reply.of(response.status(), response.json(), retryAfter, node);
    }

    /** The copies of one request. */
    private final class Exchange {
        private final Request request;
        private final Http.Headers headers;
        private final Trace trace;
        private final CompletableFuture<Reply> first;

        /** One for each copy. */
        private final List<Runnable> aborts = new ArrayList<>();

        private EventLoop.Timer timer;

        /** When the latest copy counts as stalled. */
        private long stalledAt;

        Exchange(Request request, String token, Call call, Trace trace) {
            this.request = request;
            this.trace = trace;
            headers = Http.Headers.withNewId(token, call.traceparent);
            first = call.newWait();
            trace.requestId = headers.requestId();
        }

        void sendCopy() {
            boolean isFree = request.anyNode() && request.node() == null;
            Nodes.Node node = isFree ? nodes.pickNear() : nodes.pick(request.node());
            long start = System.nanoTime();
            trace.node = node;
            stalledAt = start + request.longPoll().toNanos() + STALL_DELAYS * hedgeDelayNanos;
            aborts.add(http.send(node, request, headers, outcome -> onOutcome(node, start, outcome)));
            scheduleCheck();
        }

        private void onOutcome(Nodes.Node from, long start, Http.Outcome outcome) {
            if (first.isDone()) {
                return;
            }
            String leader = "";
            if (outcome instanceof Http.Response response) {
                trace.headers = response.headers();
                leader = response.headers().getOrDefault("qiang-leader", "");
                // A gateway may have replaced the id.
                trace.requestId = response.headers().getOrDefault("x-request-id", trace.requestId);
            }
            trace.node = from;
            Reply reply = toReply(request, from, outcome);
            if (reply.isNodeFailure()) {
                health.failed(from);
            } else if (request.anyNode()) {
                nodes.served(from, System.nanoTime() - start);
            } else {
                nodes.responded(from, leader);
            }
            first.complete(reply);
        }

        private void scheduleCheck() {
            long delay = Math.max(hedgeDelayNanos, request.longPoll().isZero() ? 0 : LONG_POLL_CHECK_NANOS);
            timer = loop.schedule(() -> health.isReady(trace.node).thenAccept(this::onChecked), delay);
        }

        private void onChecked(boolean ready) {
            if (first.isDone() || closed) {
                return;
            }
            if (ready && System.nanoTime() - stalledAt < 0) {
                scheduleCheck();
                return;
            }
            health.failed(trace.node);
            if (request.effect() != Request.Effect.ONCE && aborts.size() < COPIES_MAX) {
                sendCopy();
            }
        }
    }
}
