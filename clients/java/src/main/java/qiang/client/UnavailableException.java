package qiang.client;

/** No node executed the request in time. Nothing was changed. */
public final class UnavailableException extends QiangException {
    private static final long serialVersionUID = 1L;

    /** Applications need this constructor only in their tests. */
    public UnavailableException(String detail, Throwable cause) {
        this(detail, cause, null);
    }

    UnavailableException(String detail, Throwable cause, String requestId) {
        super("the request was not executed: " + detail, cause, requestId);
    }
}
