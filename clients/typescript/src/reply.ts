import type { Node } from "./nodes.js";
import type { Problem } from "./types.js";

/** The result of one attempt: a response, one result of a batch, or a failure. */
export interface Reply {
  /** 0 if there was no usable response. */
  status: number;
  /** The JSON object of a success. */
  body?: object;
  /** Set for every reply that is not a success. */
  problem?: Problem;
  /** A copy of the request may have taken effect without a response, or may still do so. */
  uncertain: boolean;
  retryAfterMs?: number | undefined;
  node?: Node | undefined;
}

export function failure(detail: string, uncertain: boolean): Reply {
  return { status: 0, problem: { status: 0, code: "", detail }, uncertain };
}

/** Classifies a response by its status, so that unknown codes need no special handling. */
export function toReply(status: number, json: unknown): Reply {
  const body = typeof json === "object" && json !== null && !Array.isArray(json) ? json : undefined;
  if (status < 300) {
    return body && status >= 200 ? { status, body, uncertain: false } : failure("the response is malformed", true);
  }
  const problem: Problem =
    body && "code" in body && typeof body.code === "string"
      ? { detail: "", ...body, code: body.code, status }
      : { status, code: "", detail: "the response is not from a qiang node" };
  // A node's 503 means that nothing was done. A gateway's 503 does not.
  return { status, problem, uncertain: status >= 500 && (status !== 503 || problem.code === "") };
}

/** Whether another node may do better. A node that runs an older version responds with `not_found`. */
export function isNodeFailure({ status, problem }: Reply): boolean {
  return status === 0 || status >= 500 || problem?.code === "not_found";
}

export function isRetryable(reply: Reply): boolean {
  return (
    isNodeFailure(reply) || reply.status === 408 || (reply.status === 429 && reply.problem?.code !== "rate_limited")
  );
}

/** Whether this is a final rejection that was made without looking at the request's effect. */
export function isInconclusive(reply: Reply): boolean {
  return reply.status === 401 || reply.status === 403 || (reply.problem?.code === "" && !isRetryable(reply));
}

export function isRefusal({ status, code }: Problem): boolean {
  return code !== "" && [404, 409, 410, 422, 429].includes(status);
}
