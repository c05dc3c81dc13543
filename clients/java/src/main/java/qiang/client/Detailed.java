package qiang.client;

import java.util.Map;

/**
 * The result of a call, with the fields that its record lacks.
 *
 * @param <R> the result of the call without details
 */
public final class Detailed<R> {
    private final R result;
    private final Reply reply;

    Detailed(R result, Reply reply) {
        this.result = result;
        this.reply = reply;
    }

    public R result() {
        return result;
    }

    /** The refusal, with the wait after {@code rate_limited}. Null unless the result is a {@link Refusal}. */
    public Details.Problem problem() {
        return result instanceof Refusal refusal ? reply.details(refusal.problem()) : null;
    }

    /**
     * The order as it is now, if the result is an {@link Order}. A {@link Grant} has it if the order has changed, or if
     * it existed before a reservation. Otherwise null.
     */
    public Details.Order order() {
        if (result instanceof Grant) {
            return reply.body().object("order", Details.Order::new);
        }
        return result instanceof Order ? new Details.Order(reply.body()) : null;
    }

    /** Whether the result is a replayed {@link Grant} whose order has other items or another pin by now. */
    public boolean changed() {
        return result instanceof Grant && reply.body().flag("changed");
    }

    /**
     * For a {@link Settlement}, a code such as {@code key_limit} for the promotion of each unsold line. Newer nodes may
     * add codes. It may be empty after a retry. It is empty for other results.
     */
    public Map<String, String> unsoldReasons() {
        Map<String, String> reasons = reply.body().object("unsold_reasons", JsonObject::texts);
        return reasons == null ? Map.of() : reasons;
    }

    /** The {@code X-Request-Id} of the last attempt. */
    public String requestId() {
        return reply.requestId();
    }
}
