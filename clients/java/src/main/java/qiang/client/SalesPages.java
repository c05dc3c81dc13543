package qiang.client;

import java.time.Instant;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/** Reads the pages of all current sales. A page that has not changed is not sent again. Used on the event loop. */
final class SalesPages {
    /** Follows the server's time on this machine's monotonic clock. */
    record Clock(Instant serverTime, long readAt) {
        Instant now() {
            return serverTime.plusNanos(System.nanoTime() - readAt);
        }
    }

    /** A sale with its parsed times. A time that is not set is the earliest or the latest possible one. */
    record Sale(Availability availability, Instant start, Instant end) {
        static Sale of(JsonObject json) {
            Instant start = json.time("starts_at");
            Instant end = json.time("ends_at");
            return new Sale(
                    new Availability(json), start == null ? Instant.MIN : start,
                    end == null ? Instant.MAX : end);
        }
    }

    /** {@code next} is null on the last page. */
    record Page(List<Sale> sales, String next, boolean isStale, String etag, Clock clock) {}

    private final Transport transport;
    private final String channel;

    SalesPages(Transport transport, String channel) {
        this.transport = transport;
        this.channel = channel;
    }

    /** The page is stale, or rejected, only if no other node does better. Both arguments may be null. */
    Operation<Page> read(String after, Page known) {
        Map<String, Object> query = new LinkedHashMap<>(Map.of("all", true, "current", true, "channel", channel));
        query.put("after", after);
        return call -> read("/v1/availability/list" + Encoding.query(query), known, null, call, new ArrayList<>());
    }

    private CompletableFuture<Page> read(String path, Page known, Nodes.Node node, Call call, List<Nodes.Node> tried) {
        Request request = Request.readIfChanged(path, known == null ? null : known.etag(), node);
        Retry retry = new Retry(
                transport, request.route(), call, Request.Effect.READ,
                () -> transport.exchange(request, call, new Trace()));
        return retry.run().thenCompose(reply -> {
            CompletableFuture<Page> result;
            try {
                result = CompletableFuture.completedFuture(pageOf(reply, known, call.trace));
                if (!result.join().isStale()) {
                    return result;
                }
                // The node may be cut off from a cluster that still sells.
                transport.health.failed(reply.node());
            } catch (QiangException rejected) {
                result = CompletableFuture.failedFuture(rejected);
            }
            tried.add(reply.node());
            List<Nodes.Node> others = transport.nodes.healthy().stream().filter(one -> !tried.contains(one)).toList();
            boolean isLast = others.isEmpty() || tried.size() == transport.nodes.all.size();
            return isLast ? result : read(path, known, others.get(0), call, tried);
        });
    }

    private static Page pageOf(Reply reply, Page known, Trace trace) {
        JsonObject list = reply.bodyOrThrow();
        if (reply.status() == 304) {
            Instant time = new JsonObject(trace.headers).time("qiang-server-time");
            Clock clock = time == null ? known.clock() : new Clock(time, System.nanoTime());
            return new Page(known.sales(), known.next(), known.isStale(), known.etag(), clock);
        }
        Clock clock = new Clock(list.time("server_time"), System.nanoTime());
        // Even the last page has "next". A list without it may be incomplete.
        if (clock.serverTime() == null || !(list.fields().get("promotions") instanceof List) || !list.has("next")) {
            throw new UnavailableException("the list of sales is malformed", null);
        }
        List<Sale> sales = list.objects("promotions", Sale::of);
        return new Page(sales, list.string("next"), list.flag("stale"), trace.headers.get("etag"), clock);
    }
}
