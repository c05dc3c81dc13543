package qiang.client;

/** The request was rejected, and a retry would be rejected too. Nothing was changed. */
public final class ApiException extends QiangException {
    private static final long serialVersionUID = 1L;

    private final transient Problem problem;

    /** Applications need this constructor only in their tests. */
    public ApiException(Problem problem) {
        super(Problems.summary(problem), null, problem.requestId());
        this.problem = problem;
    }

    /** The error for a request that the client rejects without sending it. */
    static ApiException invalidRequest(String detail) {
        return new ApiException(Problems.of(400, "invalid_request", detail));
    }

    /** The error response. */
    public Problem problem() {
        return problem;
    }

    /** The error code, such as {@code promotion_not_found}. */
    public String code() {
        return problem.code();
    }
}
