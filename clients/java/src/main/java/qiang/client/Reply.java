package qiang.client;

import java.time.Duration;
import java.util.Map;

/**
 * The result of one attempt: a response, one result of a batch, or a failure.
 *
 * @param body set for a success
 * @param problem set otherwise; its status is 0 if there was no usable response
 * @param uncertain a copy of the request may have taken effect without a response, or may still do so
 * @param retryAfter null without the header
 */
record Reply(JsonObject body, Problem problem, boolean uncertain, Duration retryAfter, Nodes.Node node) {
    static Reply failure(String detail, boolean uncertain) {
        return new Reply(null, Problem.of(0, "", detail), uncertain, null, null);
    }

    /** Classifies a response by its status, so that unknown codes need no special handling. */
    static Reply of(int status, Object json, Duration retryAfter, Nodes.Node node) {
        JsonObject body = json instanceof Map<?, ?> fields ? new JsonObject(fields) : null;
        if (status < 300) {
            boolean usable = body != null && status >= 200;
            return usable ? new Reply(body, null, false, retryAfter, node) : failure("the response is malformed", true);
        }
        Problem problem = body != null && body.string("code") != null
                ? Problem.of(status, body)
                : Problem.of(status, "", "the response is not from a qiang node");
        // A node's 503 means that nothing was done. A gateway's 503 does not.
        boolean uncertain = status >= 500 && (status != 503 || problem.code().isEmpty());
        return new Reply(null, problem, uncertain, retryAfter, node);
    }

    Reply uncertainIf(boolean condition) {
        return condition ? new Reply(body, problem, true, retryAfter, node) : this;
    }

    int status() {
        return problem == null ? 200 : problem.status();
    }

    /** Whether another node may do better. A node that runs an older version responds with not_found. */
    boolean isNodeFailure() {
        return status() == 0 || status() >= 500 || (status() == 404 && problem.code().equals("not_found"));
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
            throw new ApiException(problem);
        }
        return body;
    }
}
