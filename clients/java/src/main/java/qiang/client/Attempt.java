package qiang.client;

import java.time.Duration;

/** One attempt of a call. It is not a record, so that it can gain fields. */
public final class Attempt {
    private final String operation;
    private final String node;
    private final String requestId;
    private final Duration duration;
    private final Reply reply;

    Attempt(String operation, Trace trace, Duration duration, Reply reply) {
        this.operation = operation;
        this.node = trace.node == null ? null : trace.node.url;
        this.requestId = trace.requestId;
        this.duration = duration;
        this.reply = reply;
    }

    /** {@code grab}, {@code settle}, {@code confirm}, {@code cancel}, or a route such as {@code GET /v1/orders}. */
    public String operation() {
        return operation;
    }

    /** The URL of the node that responded, or else of the last one that was tried. Null if none was tried. */
    public String node() {
        return node;
    }

    public String requestId() {
        return requestId;
    }

    public Duration duration() {
        return duration;
    }

    /** {@code success}, {@code rejected}, {@code not_executed} or {@code unknown}. */
    public String outcome() {
        return reply.outcome();
    }

    /** 0 without a usable response. */
    public int status() {
        return reply.status();
    }

    /** The code of a node's error, or else empty. */
    public String code() {
        return reply.code();
    }
}
