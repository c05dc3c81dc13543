package qiang.client;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.lang.management.ManagementFactory;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.RecordComponent;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * Lets the conformance suite drive the Java client. The protocol is in clients/conformance/adapters.py. The argument is
 * "async" or "blocking".
 */
final class Adapter {
    private final Map<String, QiangClient> clients = new ConcurrentHashMap<>();
    private final Map<String, SalesView> views = new ConcurrentHashMap<>();
    private final Map<Long, Runnable> aborts = new ConcurrentHashMap<>();
    private final Map<String, List<Attempt>> attempts = new ConcurrentHashMap<>();
    private final ExecutorService threads = Executors.newCachedThreadPool(task -> new Thread(task, "adapter"));
    private final BlockingQueue<Runnable> heldResults = new LinkedBlockingQueue<>();
    private final boolean isAsync;

    private Adapter(boolean isAsync) {
        this.isAsync = isAsync;
    }

    public static void main(String[] arguments) throws IOException {
        Adapter adapter = new Adapter(arguments[0].equals("async"));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            adapter.serve(new JsonObject((Map<?, ?>) JsonParser.parse(line)));
        }
        System.exit(0);
    }

    private void serve(JsonObject command) {
        long start = System.nanoTime();
        long call = command.number("call");
        new Command(command).start().whenComplete((value, error) -> {
            aborts.remove(call);
            Map<String, Object> outcome = new LinkedHashMap<>();
            outcome.put("call", call);
            outcome.put("ms", (System.nanoTime() - start) / 1e6);
            if (error == null) {
                outcome.put("value", toJson(value));
            } else {
                outcome.put("error", kind(error));
                outcome.put("message", error.toString());
                outcome.put("request_id", error instanceof QiangException failed ? failed.requestId() : null);
                if (error instanceof ApiException rejected) {
                    outcome.put("problem", fieldsOf(rejected.problem()));
                }
            }
            System.out.println(Encoding.json(outcome));
        });
    }

    private static String kind(Throwable error) {
        Map<Class<?>, String> kinds = Map.of(
                ApiException.class, "api",
                UnavailableException.class, "unavailable",
                OutcomeUnknownException.class, "unknown",
                CancellationException.class, "cancelled",
                IllegalArgumentException.class, "argument");
        return kinds.getOrDefault(error.getClass(), "other");
    }

    /** Converts the typed results back, so that the driver sees what an application would see. */
    private static Object toJson(Object value) {
        if (value instanceof List<?> elements) {
            return elements.stream().map(Adapter::toJson).toList();
        }
        boolean isObject = value instanceof Record || value instanceof JsonView || value instanceof Attempt;
        return isObject ? fieldsOf(value) : value;
    }

    private static Stream<Method> accessors(Class<?> type) {
        return type.isRecord()
                ? Stream.of(type.getRecordComponents()).map(RecordComponent::getAccessor)
                : Stream.of(type.getDeclaredMethods())
                        .filter(method -> method.getModifiers() == Modifier.PUBLIC && method.getParameterCount() == 0)
                        .filter(method -> !method.getName().matches("get[A-Z].*"));
    }

    private static Map<String, Object> fieldsOf(Object value) {
        Map<String, Object> fields = new LinkedHashMap<>();
        Object object = value instanceof Refusal refusal ? refusal.problem() : value;
        for (Method accessor : accessors(object.getClass()).toList()) {
            String name = accessor.getName().replaceAll("([A-Z])", "_$1").toLowerCase(Locale.ROOT);
            try {
                fields.put(name, toJson(accessor.invoke(object)));
            } catch (ReflectiveOperationException error) {
                throw new IllegalStateException(error);
            }
        }
        if (value instanceof Attempt attempt) {
            fields.remove("duration");
            fields.put("duration_ms", attempt.duration().toNanos() / 1e6);
        }
        if (value instanceof GrabOrWaitResult result) {
            fields.put("granted", result.granted());
            fields.put("waiting", result instanceof Waiting);
        }
        if (value instanceof OrderResult result) {
            fields.put("ok", result.ok());
        }
        if (value instanceof Order) {
            fields.put("order", new LinkedHashMap<>(fields));
        }
        return fields;
    }

    private record FeedResult(List<Change> changes, FeedPosition position) {}

    private record ViewState(
            boolean loaded, boolean stale, String error, Instant time, List<Availability> sales, Availability best) {}

    private final class Command {
        private final JsonObject command;
        private final JsonObject args;

        Command(JsonObject command) {
            this.command = command;
            args = command.object("args", fields -> fields);
        }

        CompletableFuture<?> start() {
            String op = command.string("op");
            if (op.equals("abort")) {
                return inThread(() -> run(aborts.get(args.number("call"))));
            } else if (op.equals("abort_held_result")) {
                return inThread(() -> {
                    heldResults.take();
                    return run(aborts.get(args.number("call")));
                });
            } else if (op.equals("open")) {
                return inThread(() -> run(this::open));
            } else if (op.equals("attempts")) {
                return inThread(() -> attempts.get(command.string("client")));
            } else if (op.equals("threads_started")) {
                return inThread(() -> ManagementFactory.getThreadMXBean().getTotalStartedThreadCount());
            } else if (op.equals("threads")) {
                return inThread(() -> Thread.getAllStackTraces().keySet().stream().map(Thread::getName).toList());
            }
            QiangClient shared = clients.get(command.string("client"));
            long timeoutMs = command.number("timeout_ms");
            QiangClient c = timeoutMs == 0 ? shared : shared.withTimeout(Duration.ofMillis(timeoutMs));
            AsyncQiangClient a = c.async();
            String id = args.string("id");
            boolean refund = args.flag("refund");
            List<String> promotionIds = args.strings("promotion_ids");
            String channel = args.string("channel");
            return switch (op) {
                case "close" -> inThread(() -> run(c::close));
                case "grab" -> either(() -> c.grab(grab()), () -> a.grab(grab()));
                case "grab_or_wait" -> either(() -> c.grabOrWait(grab()), () -> a.grabOrWait(grab()));
                case "reserve" -> either(() -> c.reserve(grab()), () -> a.reserve(grab()));
                case "settle" -> args.has("keys")
                        ? either(() -> c.settle(id, lines(), keys()), () -> a.settle(id, lines(), keys()))
                        : either(() -> c.settle(id, lines()), () -> a.settle(id, lines()));
                case "open_view" -> inThread(
                        () -> run(() -> views.put(command.string("client"), c.salesView(channel))));
                case "read_view" -> inThread(() -> readView(view(), id));
                case "wait_for_view" -> inThread(
                        () -> view().waitUntilFresh(Duration.ofMillis(args.number("wait_ms"))));
                case "close_view" -> inThread(() -> run(view()::close));
                case "confirm" -> args.has("items")
                        ? either(() -> c.confirmItems(id, lines()), () -> a.confirmItems(id, lines()))
                        : either(() -> c.confirm(id), () -> a.confirm(id));
                case "cancel" -> either(() -> c.cancel(id, cancel()), () -> a.cancel(id, cancel()));
                case "abandon" -> either(() -> c.abandon(id, promotionIds), () -> a.abandon(id, promotionIds));
                case "erase" -> either(() -> c.erase(id), () -> a.erase(id));
                case "get_order" -> either(() -> c.getOrder(id), () -> a.getOrder(id));
                case "change_order" -> either(
                        () -> c.changeOrder(id, orderChange()), () -> a.changeOrder(id, orderChange()));
                case "list_orders" -> inThread(() -> c.listOrders(orderFilter()).toList());
                case "create_promotion" -> either(
                        () -> c.createPromotion(newPromotion()), () -> a.createPromotion(newPromotion()));
                case "get_promotion" -> either(() -> c.getPromotion(id), () -> a.getPromotion(id));
                case "list_promotions" -> inThread(() -> c.listPromotions(promotionFilter()).toList());
                case "merge_promotion" -> either(
                        () -> c.mergePromotion(id, patch()), () -> a.mergePromotion(id, patch()));
                case "stop_promotion" -> either(() -> c.stopPromotion(id), () -> a.stopPromotion(id));
                case "resume_promotion" -> either(() -> c.resumePromotion(id), () -> a.resumePromotion(id));
                case "call_off_promotion" -> either(
                        () -> c.callOffPromotion(id, refund), () -> a.callOffPromotion(id, refund));
                case "delete_promotion" -> either(() -> c.deletePromotion(id), () -> a.deletePromotion(id));
                case "availability" -> channel != null
                        ? either(() -> c.availabilityOn(id, channel), () -> a.availabilityOn(id, channel))
                        : either(() -> c.availability(id), () -> a.availability(id));
                case "availability_list" -> channel != null || args.has("current")
                        ? either(() -> c.availabilityList(query()), () -> a.availabilityList(query()))
                        : either(
                                () -> c.availabilityList(args.strings("sku_ids"), promotionIds),
                                () -> a.availabilityList(args.strings("sku_ids"), promotionIds));
                case "changes" -> inThread(() -> readFeed(c));
                default -> throw new IllegalStateException("no operation " + op);
            };
        }

        private SalesView view() {
            return views.get(command.string("client"));
        }

        private ViewState readView(SalesView view, String skuId) {
            QiangException error = view.error();
            return new ViewState(
                    view.loaded(), view.stale(), error == null ? null : error.getMessage(), view.serverTime(),
                    view.sales(skuId), view.bestOffer(skuId, args.string("currency")).orElse(null));
        }

        private Map<String, String> keys() {
            Map<String, String> keys = new LinkedHashMap<>();
            forEachKey(keys::put);
            return keys;
        }

        private CompletableFuture<?> either(Callable<?> blocking, Supplier<CompletableFuture<?>> async) {
            if (!isAsync) {
                return inThread(blocking);
            }
            CompletableFuture<?> future = async.get();
            aborts.put(command.number("call"), () -> future.cancel(true));
            return future;
        }

        private CompletableFuture<?> inThread(Callable<?> work) {
            CompletableFuture<Object> result = new CompletableFuture<>();
            Future<?> task = threads.submit(() -> {
                try {
                    result.complete(work.call());
                } catch (Exception error) {
                    result.completeExceptionally(error);
                }
            });
            aborts.put(command.number("call"), () -> task.cancel(true));
            return result;
        }

        private Object run(Runnable action) {
            action.run();
            return null;
        }

        private void ifSet(String name, Consumer<String> action) {
            if (args.fields().containsKey(name)) {
                action.accept(name);
            }
        }

        private void open() {
            QiangClient.Builder builder = QiangClient.builder(args.strings("nodes")).token(args.string("token"));
            ifSet("timeout_ms", name -> builder.timeout(Duration.ofMillis(args.number(name))));
            ifSet("hedge_delay_ms", name -> builder.hedgeDelay(Duration.ofMillis(args.number(name))));
            ifSet("cancel_abandoned", name -> builder.cancelAbandoned(args.flag(name)));
            ifSet("hold_results", name -> builder.executor(heldResults::add));
            ifSet("traceparent", name -> builder.traceparentSupplier(() -> args.string(name)));
            ifSet("token_file", name -> builder.tokenSupplier(() -> {
                try {
                    return Files.readString(Path.of(args.string(name)));
                } catch (IOException error) {
                    throw new UncheckedIOException(error);
                }
            }));
            ifSet("hook", name -> builder.onAttempt(attempt -> {
                if (args.string(name).equals("fail")) {
                    throw new IllegalStateException("the hook fails on purpose");
                }
                attempts.computeIfAbsent(command.string("client"), key -> new CopyOnWriteArrayList<>()).add(attempt);
            }));
            ifSet("ca", name -> {
                try {
                    builder.trust(Path.of(args.string(name)));
                } catch (IOException | GeneralSecurityException error) {
                    throw new IllegalStateException(error);
                }
            });
            clients.put(command.string("client"), builder.build());
        }

        private Grab grab() {
            Grab grab = Grab.order(args.string("order_id")).pin(args.string("pin")).ip(args.string("ip"));
            for (JsonObject item : args.objects("items", json -> json)) {
                Line line = Line.of(item);
                if (item.has("sku_ids")) {
                    grab.line(line, item.strings("sku_ids"));
                } else if (command.string("op").equals("reserve")) {
                    grab.lines(List.of(line));
                } else {
                    grab.item(line.promotionId(), line.quantity());
                }
            }
            ifSet("revision", name -> grab.revision(args.number(name)));
            forEachKey(grab::key);
            return grab.channel(args.string("channel"));
        }

        private List<Line> lines() {
            return args.objects("items", Line::of);
        }

        private AvailabilityQuery query() {
            AvailabilityQuery query = new AvailabilityQuery().channel(args.string("channel"));
            query.skuIds(args.strings("sku_ids")).promotionIds(args.strings("promotion_ids"));
            return query.current(args.flag("current"));
        }

        private void forEachKey(BiConsumer<String, String> action) {
            ifSet("keys", name -> args.object(name, JsonObject::toMap)
                    .forEach((key, value) -> action.accept(key, (String) value)));
        }

        private Cancel cancel() {
            Cancel cancel = Cancel.because(Cancel.Reason.valueOf(args.string("reason").toUpperCase(Locale.ROOT)));
            ifSet("promotion_ids", name -> cancel.promotionIds(args.strings(name)));
            ifSet("restock", name -> cancel.restock(args.flag(name)));
            ifSet("missing", name -> cancel.missing(args.strings(name)));
            return cancel.refund(args.flag("refund"));
        }

        private OrderChange orderChange() {
            OrderChange change = new OrderChange();
            args.objects("items", item -> change.keep(item.string("promotion_id"), item.number("quantity")));
            args.objects("take", item -> change.take(item.string("promotion_id"), item.number("quantity")));
            forEachKey(change::key);
            ifSet("refund", name -> change.refund(args.flag(name)));
            ifSet("restock", name -> change.restock(args.flag(name)));
            ifSet("pay_by", name -> change.payBy(args.time(name)));
            ifSet("pin", name -> change.pin(args.string(name)));
            ifSet("keep_price", name -> change.keepPrice(args.flag(name)));
            ifSet("position", name -> change.position(args.number(name)));
            return change;
        }

        private OrderFilter orderFilter() {
            OrderFilter filter = new OrderFilter().promotionId(args.string("promotion_id")).pin(args.string("pin"));
            return filter.state(args.string("state")).payBefore(args.time("pay_before"));
        }

        private PromotionFilter promotionFilter() {
            PromotionFilter filter = new PromotionFilter().skuId(args.string("sku_id")).state(args.string("state"));
            ifSet("promotion_ids", name -> filter.promotionIds(args.strings(name)));
            return filter;
        }

        private NewPromotion newPromotion() {
            NewPromotion promotion = new NewPromotion(args.string("promotion_id"), args.number("quantity"));
            ifSet("kind", name -> promotion.kind(args.number(name)));
            ifSet("sku_ids", name -> promotion.skuIds(args.strings(name)));
            return withTerms(promotion);
        }

        private PromotionPatch patch() {
            PromotionPatch patch = new PromotionPatch();
            args.toMap().forEach((name, value) -> set(patch, name, value));
            return patch;
        }

        private void set(PromotionPatch patch, String path, Object value) {
            if (value instanceof Map<?, ?> fields) {
                fields.forEach((name, nested) -> set(patch, path + "." + name, nested));
            } else if (value instanceof Long number) {
                patch.set(path, number);
            } else if (value instanceof Boolean flag) {
                patch.set(path, flag);
            } else if (value instanceof List<?> values) {
                patch.set(path, values.stream().map(String.class::cast).toList());
            } else if (value == null) {
                patch.remove(path);
            } else if (!path.equals("id")) {
                patch.set(path, (String) value);
            }
        }

        private NewPromotion withTerms(NewPromotion terms) {
            ifSet("title", name -> terms.title(args.string(name)));
            ifSet("starts_at", name -> terms.startsAt(args.time(name)));
            ifSet("ends_at", name -> terms.endsAt(args.time(name)));
            ifSet("limits", name -> terms.limits(args.object(name, Limits::new)));
            ifSet("rate", name -> terms.rate(args.object(name, Rate::new)));
            ifSet("payment_timeout_ms", name -> terms.paymentTimeout(Duration.ofMillis(args.number(name))));
            ifSet("channels", name -> terms.channels(args.strings(name)));
            ifSet("price", name -> terms.price(args.object(name, this::price)));
            ifSet("waiting_list", name -> terms.waitingList(args.object(name, WaitingList::new)));
            ifSet("draw", name -> terms.drawAt(args.object(name, Draw::new).at()));
            ifSet("pools", name -> terms.pools(args.strings(name)));
            return terms;
        }

        private Price price(JsonObject json) {
            return json.fields().containsKey("original_cents")
                    ? new Price(json.number("original_cents"), json.number("promotion_cents"), json.string("currency"))
                    : Price.single(json.number("promotion_cents"), json.string("currency"));
        }

        private FeedResult readFeed(QiangClient client) {
            FeedPosition after =
                    args.object("after", json -> new FeedPosition(json.string("cursor"), json.string("history")));
            FeedOptions options = FeedOptions.after(after == null ? FeedPosition.OLDEST : after);
            ifSet("types", name -> options.types(args.strings(name).toArray(String[]::new)));
            ifSet("order_id", name -> options.orderId(args.string(name)));
            ifSet("follow", name -> options.follow(args.flag(name)));
            ChangeFeed feed = client.changes(options.promotionId(args.string("promotion_id")));
            List<Change> changes = new ArrayList<>();
            for (Change change : feed) {
                changes.add(change);
                if (changes.size() == args.number("count")) {
                    break;
                }
            }
            return new FeedResult(changes, feed.position());
        }
    }
}
