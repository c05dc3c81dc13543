package qiang.client;

import java.time.Duration;
import java.util.List;
import java.util.Map;

/**
 * The result of one attempt: a response, one result of a batch, or a failure.
 *
 * @param status 0 if there was no usable response
 * @param body null unless a node wrote the response
 * @param problem null for a success
 * @param uncertain a copy of the request may have taken effect without a response, or may still do so
 * @param retryAfter null without the header
 */
record Reply(
        int status, JsonObject body, Problem problem, boolean uncertain, Duration retryAfter, Nodes.Node node,
        String requestId) {

    /** The start of the {@code type} of every error that a node writes. */
    private static final String PROBLEM_TYPE = "urn:problem-type:qiang:";

    /** Every successful response of a node has one of these fields. */
    private static final List<String> SUCCESS_FIELDS =
            List.of("order_id", "results", "sold", "promotion_id", "orders", "promotions", "changes", "erased_orders");

    static Reply failure(String detail, boolean uncertain) {
        return new Reply(0, null, Problems.of(0, "", detail), uncertain, null, null, null);
    }

    /** The response 304 to a request with a tag. */
    static Reply unchanged(Nodes.Node node) {
        return new Reply(304, new JsonObject(Map.of()), null, false, null, node, null);
    }

    /** Classifies a response by its status, so that unknown codes need no special handling. */
    static Reply of(int status, Object json, Duration retryAfter, Nodes.Node node) {
        JsonObject body = new JsonObject(json instanceof Map<?, ?> fields ? fields : Map.of());
        if (status < 300) {
            return status >= 200 && isSuccess(body)
                    ? new Reply(status, body, null, false, retryAfter, node, null)
                    : failure("the response is malformed", true);
        }
        if (String.valueOf(body.string("type")).startsWith(PROBLEM_TYPE) && body.string("code") != null) {
            boolean uncertain = status >= 500 && status != 503;
            Problem problem = new Problem(body.with("status", status));
            return new Reply(status, body, problem, uncertain, retryAfter, node, null);
        }
        // A gateway may have forwarded the request, whatever it responds.
        Problem foreign = Problems.of(status, "", "the response is not from a qiang node");
        return new Reply(status, null, foreign, true, retryAfter, node, null);
    }

    private static boolean isSuccess(JsonObject body) {
        for (String name : SUCCESS_FIELDS) {
            if (body.fields().containsKey(name)) {
                return true;
            }
        }
        return false;
    }

    Reply uncertainIf(boolean condition) {
        return condition ? new Reply(status, body, problem, true, retryAfter, node, requestId) : this;
    }

    Reply withRequestId(String id) {
        Problem named = problem == null ? null : Problems.withRequestId(problem, id);
        return new Reply(status, body, named, uncertain, retryAfter, node, id);
    }

    ApiException exception() {
        return new ApiException(problem);
    }

    String code() {
        return problem == null ? "" : problem.code();
    }

    /** As in {@link Attempt}. */
    String outcome() {
        if (problem == null) {
            return "success";
        }
        if (uncertain && (isRetryable() || isInconclusive())) {
            return "unknown";
        }
        return isRetryable() ? "not_executed" : "rejected";
    }

    /** Whether another node may do better. An older node or a gateway may lack the route. */
    boolean isNodeFailure() {
        return status == 0 || status >= 500 || (status == 404 && (code().equals("not_found") || code().isEmpty()));
    }

    /** Whether the node is healthy, but the request needs a newer version on all nodes. */
    boolean needsUpgrade() {
        return status == 503 && body != null && body.has("required_protocol");
    }

    boolean isRetryable() {
        return isNodeFailure() || status() == 408 || (status() == 429 && !problem.code().equals(Codes.RATE_LIMITED));
    }

    /** Whether this is a final rejection that was made without looking at the request's effect. */
    boolean isInconclusive() {
        return status() == 401 || status() == 403 || (problem != null && problem.code().isEmpty() && !isRetryable());
    }

    boolean isRefusal() {
        return switch (status()) {
            case 404, 409, 410, 422, 429 -> !problem.code().isEmpty();
            default -> false;
        };
    }

    JsonObject bodyOrThrow() {
        if (problem != null) {
            throw exception();
        }
        return body;
    }
}
