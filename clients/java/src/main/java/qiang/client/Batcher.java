package qiang.client;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.CompletableFuture;

/** Combines concurrent grabs, settles, confirms and cancels into POST /v1/batch. Used on the event loop. */
final class Batcher {
    /** While fewer batches are in flight, a call is sent at once. */
    private static final int BATCHES_FEW = 4;

    /** Further batches start at this interval, which keeps a long link full and still lets calls share a batch. */
    private static final long BATCH_INTERVAL_NANOS = 1_000_000;

    private static final int BATCHES_MAX = 64;
    private static final int BATCH_REQUESTS_MAX = 1024;

    private static final class Entry {
        final String json;
        final Call call;
        final CompletableFuture<Reply> reply;

        /** The largest batch that this entry may start. It is halved when a whole batch is rejected. */
        int batchSizeMax = BATCH_REQUESTS_MAX;

        boolean inFlight;

        Entry(String json, Call call) {
            this.json = json;
            this.call = call;
            reply = call.newWait();
        }
    }

    private final Transport transport;
    private final Deque<Entry> queue = new ArrayDeque<>();
    private int senders;
    private boolean starting;
    private long nextAt;
    private EventLoop.Timer timer;

    Batcher(Transport transport) {
        this.transport = transport;
    }

    /** Makes one attempt. Completes when the call expires at the latest. */
    CompletableFuture<Reply> send(String json, Call call) {
        return transport.health.delays(call)
                ? transport.health.waitForProbes(call).thenCompose(probed -> enqueue(json, call))
                : enqueue(json, call);
    }

    private CompletableFuture<Reply> enqueue(String json, Call call) {
        if (transport.health.refuses(call)) {
            return CompletableFuture.completedFuture(Reply.failure(transport.health.refusal(), false));
        }
        Entry entry = new Entry(json, call);
        queue.add(entry);
        startSender();
        return entry.reply.thenApply(
                reply -> reply == null ? Reply.failure("no node responded", entry.inFlight) : reply);
    }

    /** The sender runs after the calls that already wait for the event loop, so they share its batch. */
    private void startSender() {
        if (starting || queue.isEmpty() || senders >= BATCHES_MAX) {
            return;
        }
        if (senders < BATCHES_FEW || System.nanoTime() - nextAt >= 0) {
            starting = true;
            transport.loop.execute(this::sendNext);
        } else if (timer == null) {
            timer = transport.loop.schedule(this::onTimer, nextAt - System.nanoTime());
        }
    }

    private void onTimer() {
        timer = null;
        startSender();
    }

    private List<Entry> take() {
        List<Entry> batch = new ArrayList<>();
        int size = 0;
        for (Entry entry = queue.peek(); entry != null; queue.remove(), entry = queue.peek()) {
            if (entry.reply.isDone()) {
                continue;
            }
            size += entry.json.length();
            if (!batch.isEmpty() && (batch.size() >= batch.get(0).batchSizeMax || size > Encoding.REQUEST_BYTES_MAX)) {
                break;
            }
            entry.inFlight = true;
            batch.add(entry);
        }
        return batch;
    }

    private void sendNext() {
        starting = false;
        List<Entry> batch = take();
        if (batch.isEmpty()) {
            return;
        }
        senders++;
        nextAt = System.nanoTime() + BATCH_INTERVAL_NANOS;
        Trace trace = new Trace();
        startSender();
        StringJoiner body = new StringJoiner(",", "{\"requests\":[", "]}");
        long deadline = batch.get(0).call.deadline;
        for (Entry entry : batch) {
            body.add(entry.json);
            entry.call.trace = trace;
            deadline = Math.max(deadline, entry.call.deadline);
        }
        Request request = Request.write("POST", "/v1/batch", body.toString(), Request.Effect.IDEMPOTENT);
        Operation<Reply> exchange = call -> transport.exchange(request, call, trace);
        new Call(deadline, batch.get(0).call.traceparent).run(transport.loop, exchange).whenComplete((reply, error) -> {
            senders--;
            deliver(batch, error == null ? reply : Reply.failure(error.toString(), true));
            startSender();
        });
    }

    private void deliver(List<Entry> batch, Reply reply) {
        if (batch.size() > 1 && (reply.status() == 400 || reply.status() == 413)) {
            for (int i = batch.size() - 1; i >= 0; i--) {
                Entry entry = batch.get(i);
                entry.batchSizeMax = (batch.size() + 1) / 2;
                entry.inFlight = false;
                entry.call.uncertain |= reply.uncertain();
                queue.addFirst(entry);
            }
        } else if (reply.problem() != null) {
            batch.forEach(entry -> entry.reply.complete(reply));
        } else {
            List<?> results = reply.body().list("results");
            for (int i = 0; i < batch.size(); i++) {
                Object json = results.size() == batch.size() ? results.get(i) : null;
                int status = json instanceof Map<?, ?> fields ? (int) new JsonObject(fields).number("status") : 0;
                Reply result = Reply.of(status, json, reply.retryAfter(), reply.node());
                if (result.isNodeFailure() && !result.needsUpgrade()) {
                    transport.health.failed(reply.node());
                }
                batch.get(i).reply.complete(result.uncertainIf(reply.uncertain()));
            }
        }
    }
}
