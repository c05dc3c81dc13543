package qiang.client;

/** A {@link Grant}, a {@link Waiting} order or a {@link Refusal}. */
public sealed interface GrabOrWaitResult permits GrabResult, Waiting {
    /** Whether the units are reserved. */
    default boolean granted() {
        return this instanceof Grant;
    }

    /** The {@linkplain Codes code} of a refusal, or {@code order_waiting}. It is empty for a grant. */
    default String code() {
        return "";
    }
}
