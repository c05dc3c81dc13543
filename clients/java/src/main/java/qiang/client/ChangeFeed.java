package qiang.client;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.NoSuchElementException;
import java.util.concurrent.locks.LockSupport;

/**
 * The changes in commit order, for one thread. After an exception or a {@code break}, a new iterator continues at
 * {@link #position}.
 *
 * <p>While it follows the feed, {@code hasNext} blocks until there is a change, and outlasts any outage of the cluster.
 * An interrupt, or closing the client, ends the wait with an {@link UnavailableException}.
 */
public final class ChangeFeed implements Iterable<Change> {
    /** How long a node holds a request when there is no new change. */
    private static final Duration LONG_POLL = Duration.ofSeconds(10);

    /** The pause before the feed tries again after all nodes have failed. */
    private static final long PAUSE_NANOS = Duration.ofSeconds(1).toNanos();

    private final Session session;
    private final Duration timeout;
    private final Map<String, Object> parameters;
    private final boolean follow;
    private final Deque<Change> changes = new ArrayDeque<>();
    private JsonObject page;
    private FeedPosition position;

    ChangeFeed(Session session, Duration timeout, FeedOptions options) {
        this.session = session;
        this.timeout = timeout;
        parameters = new LinkedHashMap<>(options.filter);
        follow = options.follow;
        position = options.after;
    }

    /** The position after the last change that was returned. Store it when you have processed that change. */
    public FeedPosition position() {
        return position;
    }

    @Override
    public Iterator<Change> iterator() {
        return new Iterator<>() {
            private boolean ended;

            @Override
            public boolean hasNext() {
                ended = ended || !fill();
                return !ended;
            }

            @Override
            public Change next() {
                if (!hasNext()) {
                    throw new NoSuchElementException();
                }
                Change change = changes.remove();
                position = new FeedPosition(change.cursor(), page.string("history"));
                return change;
            }
        };
    }

    /** Returns false at the end of a feed that is not followed. */
    private boolean fill() {
        while (changes.isEmpty()) {
            if (page != null) {
                position = new FeedPosition(page.string("next"), page.string("history"));
                boolean atEnd = position.cursor().compareTo(page.string("end")) >= 0;
                page = null;
                if (atEnd && !follow) {
                    return false;
                }
            }
            page = readPage();
            changes.addAll(page.objects("changes", Change::new));
        }
        return true;
    }

    private JsonObject readPage() {
        // "now" is resolved without waiting. A retry of a long poll would move it, and skip changes.
        Duration longPoll = follow && !position.cursor().equals("now") ? LONG_POLL : Duration.ZERO;
        parameters.put("after", position.cursor());
        parameters.put("history", position.history());
        parameters.put("wait_ms", longPoll.toMillis());
        Request request = Request.read("/v1/changes" + Encoding.query(parameters), longPoll, null);
        while (true) {
            try {
                JsonObject body = session.block(timeout.plus(longPoll), session.operations.send(request)).bodyOrThrow();
                if (body.string("next") == null || body.string("end") == null || body.string("history") == null) {
                    throw new UnavailableException("the response is not a page of the change feed", null);
                }
                return body;
            } catch (UnavailableException error) {
                if (!follow || session.isClosing() || Thread.currentThread().isInterrupted()) {
                    throw error;
                }
                String message = "cannot read the change feed, and will try again: " + error.getMessage();
                Session.LOG.log(System.Logger.Level.WARNING, message);
                LockSupport.parkNanos(PAUSE_NANOS);
            }
        }
    }
}
