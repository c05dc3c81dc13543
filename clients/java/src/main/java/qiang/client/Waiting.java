package qiang.client;

/**
 * An order on a waiting list or in a draw. It holds no units.
 *
 * @param position the place on the list, from 1; null before a draw
 * @param replayed the order was waiting already
 */
public record Waiting(String orderId, Long position, boolean replayed) implements GrabOrWaitResult {
    @Override
    public String code() {
        return Codes.ORDER_WAITING;
    }

    static Waiting of(JsonObject json) {
        return new Waiting(json.string("order_id"), json.longOrNull("position"), json.flag("replayed"));
    }
}
