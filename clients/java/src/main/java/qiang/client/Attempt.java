package qiang.client;

import java.time.Duration;

/**
 * One attempt of a call.
 *
 * @param operation {@code grab}, {@code confirm}, {@code cancel}, or a route such as {@code GET /v1/orders/{id}}
 * @param node the URL of the node that responded, or else of the last one that was tried; null if none was tried
 * @param outcome {@code success}, {@code rejected}, {@code not_executed} or {@code unknown}
 * @param status 0 without a usable response
 * @param code the code of a node's error, or else empty
 */
public record Attempt(
        String operation, String node, String requestId, Duration duration, String outcome, int status, String code) {}
