package qiang.client;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.RecordComponent;
import java.util.List;
import java.util.stream.Stream;

/** A record pattern lists every component, so a released record can never gain one. New fields go to Details. */
final class Released {
    private Released() {}

    public static void main(String[] arguments) {
        check(AddedUnits.class, "quantity priceCents currency at");
        check(
                Availability.class,
                "promotionId state remaining priceState currentPriceCents currency startsAt endsAt serverTime"
                        + " available");
        check(
                Change.class,
                "cursor type at orderId promotionId pin reason paid payBy items raw drawEntry served by "
                        + "orderIds handedOverIds receivedIds");
        check(Change.Item.class, "promotionId quantity released priceCents currency taken added");
        check(Draw.class, "at commitment seed");
        check(FeedPosition.class, "cursor history");
        check(Grant.class, "orderId replayed payBy items");
        check(Grant.Item.class, "promotionId quantity remaining priceCents currency");
        check(Limits.class, "perOrder perPin perIp unpaidPerPin ipv6Prefix perKey periodMs unpaidCountsCancels");
        check(Line.class, "promotionId quantity totalCents currency");
        check(
                Order.class,
                "orderId state pin ip channel items grantedAt payBy closedAt reason position drawEntry served");
        check(Order.Item.class, "promotionId quantity priceCents currency added");
        check(Price.class, "originalCents promotionCents currency");
        check(Problem.class, "status code detail field promotionId remaining order orders version oldest history key");
        check(
                Promotion.class,
                "promotionId kind title skuIds startsAt endsAt limits rate paymentTimeoutMs channels price "
                        + "quantity added remaining held confirmed granted returned state currentPriceCents version "
                        + "createdAt waitingList draw pools available waiting");
        check(Rate.class, "windowMs attempts perPin perIp");
        check(Refusal.class, "problem");
        check(Settlement.class, "order sold unsold");
        check(Waiting.class, "orderId position replayed");
        check(WaitingList.class, "max");
        Stream.of(Details.class.getClasses()).forEach(Released::checkGetters);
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

    private static void check(Class<? extends Record> type, String released) {
        List<String> components = Stream.of(type.getRecordComponents()).map(RecordComponent::getName).toList();
        if (!components.equals(List.of(released.split(" ")))) {
            throw new AssertionError(type + " has the components " + components);
        }
    }
}
