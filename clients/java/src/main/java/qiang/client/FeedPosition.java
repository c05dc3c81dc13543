package qiang.client;

import java.util.Objects;

/**
 * A place in the change feed. Store both fields together.
 *
 * @param history the id of the feed; with it, a restore fails the read with {@code other_history}
 */
public record FeedPosition(String cursor, String history) {
    /** Before the oldest available change. */
    public static final FeedPosition OLDEST = new FeedPosition("0", null);

    /** The end of the feed at the time of the first read. */
    public static final FeedPosition NOW = new FeedPosition("now", null);

    /** Rejects a null cursor. */
    public FeedPosition {
        Objects.requireNonNull(cursor, "cursor");
    }
}
