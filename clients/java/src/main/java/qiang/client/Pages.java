package qiang.client;

import java.time.Duration;
import java.util.Collections;
import java.util.HashSet;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.Spliterators;
import java.util.function.Consumer;
import java.util.function.Function;

/** Reads a list page by page, as its elements are consumed. */
final class Pages<T> extends Spliterators.AbstractSpliterator<T> {
    private final Function<Request, Reply> read;
    private final String name;
    private final Map<String, Object> parameters;
    private final Function<JsonObject, T> convert;
    private Iterator<T> page = Collections.emptyIterator();
    private final Set<String> orderIds = new HashSet<>();
    private Nodes.Node node;
    private boolean mayRepeat;
    private boolean complete;

    Pages(Function<Request, Reply> read, String name, Map<String, Object> filter, Function<JsonObject, T> convert) {
        super(Long.MAX_VALUE, ORDERED | NONNULL);
        this.read = read;
        this.name = name;
        this.parameters = new LinkedHashMap<>(filter);
        this.convert = convert;
    }

    @Override
    public boolean tryAdvance(Consumer<? super T> action) {
        while (!page.hasNext()) {
            if (complete) {
                return false;
            }
            // A node remembers the lists that it serves, so all pages come from the same node.
            Reply reply = read.apply(Request.read("/v1/" + name + Encoding.query(parameters), Duration.ZERO, node));
            node = reply.node();
            if (reply.code().equals("orders_moved") && parameters.remove("after") != null) {
                // The new leader stores the orders in another sequence, so the list starts again.
                mayRepeat = true;
                continue;
            }
            mayRepeat |= reply.bodyOrThrow().flag("may_repeat");
            List<JsonObject> elements = reply.body().objects(name, json -> json);
            page = elements.stream().filter(this::isNew).map(convert).toList().iterator();
            parameters.put("after", reply.body().string("next"));
            complete = parameters.get("after") == null;
        }
        action.accept(page.next());
        return true;
    }

    private boolean isNew(JsonObject element) {
        String orderId = element.string("order_id");
        return orderId == null || orderIds.add(orderId) || !mayRepeat;
    }
}
