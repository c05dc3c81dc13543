package qiang.client;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import qiang.client.Request.Effect;

/** Builds the operation for each method of the API. The blocking and the asynchronous client share them. */
final class Operations {
    /** How long the cancel of an abandoned grab is retried in the background. */
    private static final long CANCEL_TIMEOUT_NANOS = Duration.ofMinutes(1).toNanos();

    private static final AtomicLong LAST_REVISION = new AtomicLong();

    private final Transport transport;
    private final Batcher batcher;
    private final OrderQueues orders;
    private final boolean cancelAbandoned;
    private final Reads pageReads;

    /** Without a leader, its reads wait, and must not hold up product pages. */
    private final Reads leaderReads;

    Operations(Transport transport, OrderQueues orders, boolean cancelAbandoned) {
        this.transport = transport;
        this.batcher = new Batcher(transport);
        this.orders = orders;
        this.cancelAbandoned = cancelAbandoned;
        pageReads = new Reads(transport, Reads.PAGE_READS_MAX);
        leaderReads = new Reads(transport, Reads.LEADER_READS_MAX);
    }

    Operation<GrabResult> reserve(Grab cart) {
        Map<String, Object> fields = new LinkedHashMap<>(cart.fields);
        fields.put("replace", true);
        fields.computeIfAbsent("revision", name -> nextRevision());
        return decided(sendGrab(cart, fields));
    }

    /** The time in microseconds. It increases even if the clock does not. */
    private static long nextRevision() {
        Instant now = Instant.now();
        long micros = now.getEpochSecond() * 1_000_000 + now.getNano() / 1000;
        return LAST_REVISION.updateAndGet(last -> Math.max(micros, last + 1));
    }

    Operation<Settlement> settle(String orderId, Collection<Line> paid, Map<String, String> keys) {
        return onOrder(orderId, batched("settle", Checkout.settleFields(orderId, paid, keys)), Checkout::settlementOf);
    }

    Operation<GrabResult> grab(Grab grab) {
        return decided(sendGrab(grab, grab.fields));
    }

    private static Operation<GrabResult> decided(Operation<GrabOrWaitResult> send) {
        return call -> send.apply(call).thenApply(result -> {
            if (result instanceof GrabResult decided) {
                return decided;
            }
            // An earlier call put the order on the list, so abandoning this call must not cancel it.
            call.cancelOrder = null;
            Problem problem = Problems.of(409, Codes.ORDER_WAITING, "the order is on a waiting list");
            return new Refusal(Problems.withRequestId(problem, call.requestId()));
        });
    }

    Operation<GrabOrWaitResult> grabOrWait(Grab grab) {
        Map<String, Object> fields = new LinkedHashMap<>(grab.fields);
        fields.put("wait", true);
        return sendGrab(grab, fields);
    }

    private Operation<GrabOrWaitResult> sendGrab(Grab grab, Map<String, Object> fields) {
        Operation<Reply> send = batched("grab", fields);
        String orderId = grab.orderId;
        boolean mayCancel = cancelAbandoned && !fields.containsKey("replace");
        List<Map<String, Object>> items = List.copyOf(grab.items);
        return call -> {
            transport.health.beginGrab(call);
            if (transport.health.refuses(call)) {
                // This fails at once, and reports the attempt.
                return send.apply(call).thenApply(last -> grabResult(last, call));
            }
            OrderQueues.Ticket ticket = orders.enter(orderId);
            CompletableFuture<Reply> reply = ticket.inTurn(call, () -> send.apply(call));
            return reply.thenApply(last -> grabResult(last, call)).whenComplete((result, error) -> {
                // A promotion refused this copy, but it could still grant a copy that is stuck in another node.
                boolean abandoned = result instanceof Refusal refusal
                        ? call.uncertain && refusal.problem().promotionId() != null && refusal.problem().order() == null
                        : error != null && error.getCause() instanceof OutcomeUnknownException;
                if (abandoned && mayCancel) {
                    cancelAbandoned(orderId, items, ticket);
                } else {
                    ticket.leave();
                }
                if (mayCancel && (result instanceof Grant || result instanceof Waiting)) {
                    call.cancelOrder = () -> cancelAbandoned(orderId, items, orders.enter(orderId));
                }
            });
        };
    }

    private static GrabOrWaitResult grabResult(Reply reply, Call call) {
        if (reply.isRefusal()) {
            return new Refusal(reply.problem());
        }
        String outcome = reply.bodyOrThrow().string("outcome");
        if ("waiting".equals(outcome)) {
            return new Waiting(reply.body());
        }
        if (!"granted".equals(outcome)) {
            throw new OutcomeUnknownException("the outcome \"" + outcome + "\" is not known", null, call.requestId());
        }
        return new Grant(reply.body());
    }

    private void cancelAbandoned(String orderId, List<Map<String, Object>> items, OrderQueues.Ticket ticket) {
        List<?> promotionIds = items.stream().map(item -> item.get("promotion_id")).distinct().toList();
        Map<String, ?> cancel = Map.of("order_id", orderId, "reason", "downstream", "promotion_ids", promotionIds);
        new Call(System.nanoTime() + CANCEL_TIMEOUT_NANOS, null)
                .run(transport.loop, call -> ticket.inTurn(call, () -> batched("cancel", cancel).apply(call)))
                .thenApply(Operations::orderResult)
                .exceptionally(error -> {
                    String message = "cannot cancel the abandoned order %s; it may hold stock until it expires";
                    Session.LOG.log(System.Logger.Level.WARNING, message.formatted(orderId), error.getCause());
                    return null;
                })
                .thenRun(ticket::leave);
    }

    Operation<OrderResult> confirm(String orderId) {
        return onOrder(orderId, batched("confirm", Map.of("order_id", orderId)), Operations::orderResult);
    }

    Operation<OrderResult> confirmItems(String orderId, Collection<Line> items) {
        Map<String, ?> fields = Map.of("order_id", orderId, "items", items.stream().map(Line::toJson).toList());
        return onOrder(orderId, batched("confirm", fields), Operations::orderResult);
    }

    Operation<OrderResult> cancel(String orderId, Cancel cancel) {
        Map<String, Object> fields = new LinkedHashMap<>(cancel.fields);
        fields.put("order_id", Objects.requireNonNull(orderId, "orderId"));
        return onOrder(orderId, batched("cancel", fields), Operations::orderResult);
    }

    Operation<OrderResult> abandon(String orderId, Collection<String> promotionIds) {
        Cancel cancel = Cancel.because(Cancel.Reason.DOWNSTREAM);
        return cancel(orderId, cancel.promotionIds(new LinkedHashSet<>(promotionIds)));
    }

    Operation<Order> getOrder(String orderId) {
        Request request = Request.read("/v1/orders/" + Encoding.segment(orderId));
        return onOrder(orderId, send(request), reply -> new Order(reply.bodyOrThrow()));
    }

    Operation<OrderResult> changeOrder(String orderId, OrderChange change) {
        String path = "/v1/orders/" + Encoding.segment(orderId);
        Request request = Request.write("PATCH", path, Encoding.body(change.fields), Effect.ONCE);
        return onOrder(orderId, send(request), Operations::orderResult);
    }

    Operation<Promotion> createPromotion(NewPromotion promotion) {
        return promotion(Request.write("POST", "/v1/promotions", Encoding.body(promotion.fields), Effect.IDEMPOTENT));
    }

    Operation<Promotion> getPromotion(String id) {
        return promotion(Request.read(path(id)));
    }

    Operation<Promotion> mergePromotion(String id, PromotionPatch patch) {
        return promotion(Request.mergePatch(path(id), Encoding.body(patch.fields)));
    }

    Operation<Promotion> stopPromotion(String id) {
        return promotion(Request.write("POST", path(id) + "/stop", null, Effect.ONCE));
    }

    Operation<Promotion> resumePromotion(String id) {
        return promotion(Request.write("POST", path(id) + "/resume", null, Effect.ONCE));
    }

    Operation<Promotion> callOffPromotion(String id, boolean refund) {
        String body = Encoding.body(Map.of("refund", refund));
        Operation<Reply> step = send(Request.write("POST", path(id) + "/call-off", body, Effect.IDEMPOTENT));
        return call -> untilDone("call-off", step, call, new ArrayList<>())
                .thenApply(steps -> new Promotion(steps.get(steps.size() - 1)));
    }

    Operation<Long> erase(String pin) {
        String path = "/v1/pins/" + Encoding.segment(pin) + "/erase";
        Operation<Reply> step = send(Request.write("POST", path, null, Effect.IDEMPOTENT));
        return call -> untilDone("erasure", step, call, new ArrayList<>())
                .thenApply(steps -> steps.stream().mapToLong(json -> json.number("erased_orders")).sum());
    }

    /** Repeats a request that works in steps, and adds the response to each step to the list. */
    private CompletableFuture<List<JsonObject>> untilDone(
            String name, Operation<Reply> step, Call call, List<JsonObject> steps) {
        String incomplete = "the " + name + " may be incomplete";
        return step.apply(call)
                .thenApply(Reply::bodyOrThrow)
                .exceptionallyCompose(error -> CompletableFuture.failedFuture(steps.isEmpty()
                        ? error
                        : new OutcomeUnknownException(incomplete, error.getCause(), call.requestId())))
                .thenCompose(json -> {
                    steps.add(json);
                    return Boolean.FALSE.equals(json.fields().get("done"))
                            ? untilDone(name, step, call, steps)
                            : CompletableFuture.completedFuture(steps);
                });
    }

    Operation<Promotion> deletePromotion(String id) {
        return promotion(Request.write("DELETE", path(id), null, Effect.IDEMPOTENT));
    }

    Operation<Availability> availability(String promotionId) {
        return availability(Map.of("promotion_id", promotionId));
    }

    Operation<Availability> availabilityOn(String promotionId, String channel) {
        return availability(Map.of("promotion_id", promotionId, "channel", channel));
    }

    private Operation<Availability> availability(Map<String, ?> query) {
        Operation<Reply> read = send(Request.readFromAnyNode("/v1/availability" + Encoding.query(query)));
        return call -> read.apply(call).thenApply(reply -> new Availability(reply.bodyOrThrow()));
    }

    Operation<AvailabilityList> availabilityList(AvailabilityQuery query) {
        Request request = Request.readFromAnyNode("/v1/availability/list" + Encoding.query(query.fields));
        return call -> freshestList(request, call, transport.nodes.all.size());
    }

    private CompletableFuture<AvailabilityList> freshestList(Request request, Call call, int triesLeft) {
        return send(request).apply(call).thenCompose(reply -> {
            AvailabilityList list = new AvailabilityList(reply.bodyOrThrow());
            if (list.stale()) {
                // The node may be cut off from a cluster that still sells.
                transport.health.failed(reply.node());
            }
            if (!list.stale() || triesLeft == 1 || transport.nodes.healthy().isEmpty()) {
                return CompletableFuture.completedFuture(list);
            }
            return freshestList(request, call, triesLeft - 1).exceptionally(noOtherNodeResponded -> list);
        });
    }

    /** Sends a request that is not batched, with retries. */
    Operation<Reply> send(Request request) {
        String route = transport.onAttempt == null ? "" : request.route();
        if (request.effect() == Effect.READ && request.longPoll().isZero()) {
            Reads reads = request.anyNode() ? pageReads : leaderReads;
            return call -> new Retry(transport, route, call, Effect.READ, () -> reads.send(request, call)).run();
        }
        return call -> new Retry(
                transport, route, call, request.effect(), () -> transport.exchange(request, call, new Trace())).run();
    }

    private Operation<Reply> batched(String kind, Map<String, ?> fields) {
        String json = Encoding.body(Map.of(kind, fields));
        return call -> new Retry(transport, kind, call, Effect.IDEMPOTENT, () -> batcher.send(json, call)).run();
    }

    private <T> Operation<T> onOrder(String orderId, Operation<Reply> send, Function<Reply, T> convert) {
        return call -> {
            OrderQueues.Ticket ticket = orders.enter(orderId);
            CompletableFuture<Reply> reply = ticket.inTurn(call, () -> send.apply(call));
            return reply.whenComplete((value, error) -> ticket.leave()).thenApply(convert);
        };
    }

    private Operation<Promotion> promotion(Request request) {
        return call -> send(request).apply(call).thenApply(reply -> new Promotion(reply.bodyOrThrow()));
    }

    private static OrderResult orderResult(Reply reply) {
        return reply.isRefusal() ? new Refusal(reply.problem()) : new Order(reply.bodyOrThrow());
    }

    private static String path(String promotionId) {
        return "/v1/promotions/" + Encoding.segment(promotionId);
    }
}
