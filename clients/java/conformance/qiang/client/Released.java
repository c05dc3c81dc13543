package qiang.client;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.RecordComponent;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** Checks what programs rely on, and what the conformance suite cannot see through JSON. */
final class Released {
    private Released() {}

    public static void main(String[] arguments) {
        // A record pattern lists every component, so a released record can never gain one.
        checkComponents(FeedPosition.class, "cursor history");
        checkComponents(Line.class, "promotionId quantity totalCents currency");
        checkComponents(Refusal.class, "problem");

        Stream.of(Grant.class, Grant.Item.class, Order.class, Problem.class, Promotion.class, Settlement.class)
                .forEach(Released::checkGetters);
        checkAbsentFields();
        checkJavaNamesAreRefused();
        checkSettings();
        checkImmutable();
    }

    /** Programs unbox these fields, or look into them, without a check for null. */
    private static void checkAbsentFields() {
        Order order = Order.of(Map.of());
        Change change = Change.of(Map.of());
        Change.Item item = Change.Item.of(Map.of());
        checkEqual(List.of(false, false), List.of(order.drawEntry(), order.served()));
        checkEqual(List.of(false, false, false), List.of(change.paid(), change.drawEntry(), change.served()));
        checkEqual(List.of(0L, 0L, 0L), List.of(item.released(), item.taken(), Promotion.of(Map.of()).waiting()));
        checkEqual(List.of(false, false), List.of(Grant.of(Map.of()).changed(), Limits.NONE.unpaidCountsCancels()));
        checkEqual(Map.of(), Settlement.of(Map.of()).unsoldReasons());
        checkEqual(Map.of(), Limits.NONE.perKey());
    }

    /** Jackson writes these names, and a result must not lose their values silently. */
    private static void checkJavaNamesAreRefused() {
        try {
            throw new AssertionError("built " + Order.of(Map.of("orderId", "o-1")));
        } catch (IllegalArgumentException refusal) {
            checkEqual(true, refusal.getMessage().startsWith("orderId is not a field name"));
        }
    }

    /** A setting that a program builds equals the one that a node returns. */
    private static void checkSettings() {
        Limits limits = Limits.NONE.withPerPin(2).withPerKey("card", 1).withPerKey("device", 3);
        checkEqual(new Limits(parse("{'per_order':null,'per_pin':2,'per_key':{'card':1,'device':3}}")), limits);
        checkEqual(new Rate(parse("{'window_ms':9,'attempts':5}")), new Rate(9, 5));
        checkEqual(new Rate(parse("{'window_ms':9,'per_pin':3}")), Rate.window(9).withPerPin(3));
        checkEqual(new WaitingList(parse("{'max':5,'strict':true}")), new WaitingList(5).withStrict(true));
    }

    /** Threads share a result, so the lists that it hands out must not be its own. */
    private static void checkImmutable() {
        Change change = Change.of(Map.of("order_ids", List.of("o-1")));
        ((List<?>) change.raw().get("order_ids")).clear();
        checkEqual(List.of("o-1"), change.orderIds());
    }

    private static JsonObject parse(String json) {
        return new JsonObject((Map<?, ?>) JsonParser.parse(json.replace('\'', '"')));
    }

    /** Jackson writes the JavaBeans getters of a class, and fails if there are none. */
    private static void checkGetters(Class<?> type) {
        List<String> names = Stream.of(type.getDeclaredMethods())
                .filter(method -> method.getParameterCount() == 0 && Modifier.isPublic(method.getModifiers()))
                .map(Method::getName)
                .toList();
        for (String name : names) {
            String getter = "get" + Character.toUpperCase(name.charAt(0)) + name.substring(1);
            if (!name.startsWith("get") && !names.contains(getter)) {
                throw new AssertionError(type + " lacks " + getter);
            }
        }
    }

    private static void checkComponents(Class<? extends Record> type, String released) {
        List<String> components = Stream.of(type.getRecordComponents()).map(RecordComponent::getName).toList();
        checkEqual(List.of(released.split(" ")), components);
    }

    private static void checkEqual(Object expected, Object actual) {
        if (!expected.equals(actual) || expected.hashCode() != actual.hashCode()) {
            throw new AssertionError("expected " + expected + ", but found " + actual);
        }
    }
}
