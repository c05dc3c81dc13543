import type { Problem } from "./types.js";

/** The base class of the errors of a call. */
export class QiangError extends Error {
  override name = "QiangError";
  /** The `X-Request-Id` of the last attempt. Undefined if the call made no attempt. */
  readonly requestId?: string | undefined;

  constructor(message?: string, options?: { cause?: unknown; requestId?: string | undefined }) {
    super(options?.requestId ? `${message} (request ${options.requestId})` : message, options);
    this.requestId = options?.requestId;
  }
}

/** The request was rejected, and a retry would be rejected too. Nothing was changed. */
export class ApiError extends QiangError {
  override name = "ApiError";
  readonly status: number;
  /** The error code. It is empty if the response came from something else than a node, such as a gateway. */
  readonly code: string;

  constructor(readonly problem: Problem) {
    super(`${problem.status} ${problem.code}: ${problem.detail}`, { requestId: problem.request_id });
    this.status = problem.status;
    this.code = problem.code;
  }
}

/** No node executed the request in time. Nothing was changed. */
export class UnavailableError extends QiangError {
  override name = "UnavailableError";
}

/** The request may or may not have taken effect. */
export class OutcomeUnknownError extends QiangError {
  override name = "OutcomeUnknownError";
}

/** The error for a request that the client rejects without sending it. */
export function invalidRequest(detail: string): ApiError {
  return new ApiError({ status: 400, code: "invalid_request", detail });
}
