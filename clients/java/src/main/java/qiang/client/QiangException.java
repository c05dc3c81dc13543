package qiang.client;

/** The base class of the errors of a call. A business refusal is a {@link Refusal}, not an exception. */
public abstract sealed class QiangException extends RuntimeException
        permits ApiException, UnavailableException, OutcomeUnknownException {
    private static final long serialVersionUID = 1L;

    QiangException(String message, Throwable cause) {
        super(message, cause);
    }
}
