package qiang.client;

/** The updated {@link Order} or a {@link Refusal}. */
public sealed interface OrderResult permits Order, Refusal {
    /** Whether the request took effect. */
    default boolean ok() {
        return this instanceof Order;
    }

    /** The {@linkplain Codes code} of a refusal. It is empty for a success. */
    default String code() {
        return "";
    }
}
