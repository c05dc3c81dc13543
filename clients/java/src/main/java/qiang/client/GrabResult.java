package qiang.client;

/** A {@link Grant} or a {@link Refusal}. */
public sealed interface GrabResult permits Grant, Refusal {
    /** Whether the units are reserved. */
    default boolean granted() {
        return this instanceof Grant;
    }

    /** The {@linkplain Codes code} of a refusal. It is empty for a grant. */
    default String code() {
        return "";
    }
}
