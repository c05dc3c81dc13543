import type { Attempt, Problem } from "./api.js";

/** The start of the `type` of every error that a node writes. */
const PROBLEM_TYPE = "urn:problem-type:qiang:";
/** Every successful response of a node has one of these fields. */
const SUCCESS_FIELDS = [
  "order_id",
  "results",
  "sold",
  "promotion_id",
  "orders",
  "promotions",
  "changes",
  "erased_orders",
];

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
  /** The headers of a read from any node. */
  etag?: string | undefined;
  serverTime?: string | undefined;
}

export function failure(detail: string, uncertain: boolean): Reply {
  return { status: 0, problem: { status: 0, code: "", detail }, uncertain };
}

/** Classifies a response by its status, so that unknown codes need no special handling. */
export function toReply(status: number, json: unknown): Reply {
  const body = (typeof json === "object" && json !== null ? json : {}) as Record<string, unknown>;
  if (status < 300) {
    const usable = status >= 200 && SUCCESS_FIELDS.some((name) => name in body);
    return usable ? { status, body, uncertain: false } : failure("the response is malformed", true);
  }
  if (typeof body.type === "string" && body.type.startsWith(PROBLEM_TYPE) && typeof body.code === "string") {
    const problem = { detail: "", ...body, code: body.code, status };
    return { status, problem, uncertain: status >= 500 && status !== 503 };
  }
  // A gateway may have forwarded the request, whatever it responds.
  return { status, problem: { status, code: "", detail: "the response is not from a qiang node" }, uncertain: true };
}

/** Whether another node may do better. An older node or a gateway may lack the route. */
export function isNodeFailure({ status, problem }: Reply): boolean {
  return status === 0 || status >= 500 || (status === 404 && (problem?.code === "not_found" || problem?.code === ""));
}

/** Whether the node is healthy, but the request needs a newer version on all nodes. */
export function needsUpgrade({ status, problem }: Reply): boolean {
  return status === 503 && problem !== undefined && "required_protocol" in problem;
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

export function outcomeOf(reply: Reply): Attempt["outcome"] {
  if (!reply.problem) return "success";
  if (reply.uncertain && (isRetryable(reply) || isInconclusive(reply))) return "unknown";
  return isRetryable(reply) ? "not_executed" : "rejected";
}
