import type { Attempt, Problem } from "./api.js";
import type { Call } from "./call.js";
import { ApiError, OutcomeUnknownError, UnavailableError } from "./errors.js";
import { isInconclusive, isRetryable, outcomeOf, type Reply } from "./reply.js";
import { type Request, routeOf, type Transport } from "./transport.js";

const BACKOFF_FIRST_MS = 20;
const BACKOFF_MAX_MS = 500;
/** The wait after a 429 without `Retry-After`. The results of a batch have no headers. */
const OVERLOADED_MS = 1000;
/** The timer of a call's batch may fire this much before the call's deadline. */
const TIMER_SLACK_MS = 2;

/** A read changes nothing. An idempotent write can be repeated. Other writes are retried only if nothing was done. */
export type Effect = "read" | "idempotent" | "once";

export class Retrier {
  constructor(
    readonly transport: Transport,
    readonly onAttempt: ((attempt: Attempt) => void) | undefined,
  ) {}

  /** Repeats `attempt` until its reply is a success or a final rejection. Throws if that does not happen in time. */
  async run(operation: string | Request, call: Call, effect: Effect, attempt: () => Promise<Reply>): Promise<Reply> {
    const { transport } = this;
    let earlier: Problem | undefined;
    for (let attempts = 1; ; attempts++) {
      const reply = await (this.onAttempt ? this.#observed(operation, call, attempt) : attempt());
      call.uncertain ||= reply.uncertain && effect !== "read";
      if (!reply.problem) {
        if (effect !== "read") transport.health.reset();
        return reply;
      }
      const requestId = call.trace?.requestId;
      if (requestId) reply.problem.request_id = requestId;
      // A rejected token, or a gateway's rejection, says nothing about an earlier attempt.
      const inconclusive = call.uncertain && isInconclusive(reply);
      if (!(inconclusive || isRetryable(reply))) return reply;

      const delayMs = backoffMs(reply, attempts, transport.nodes.all.length);
      const forbidden = inconclusive || call.refused || transport.closed || (call.uncertain && effect === "once");
      if (!forbidden && performance.now() + delayMs < call.deadline) {
        await transport.pause(call, delayMs);
        if (call.expired) throw giveUp(call, reply.problem, undefined);
        earlier = reply.problem;
        continue;
      }
      // An attempt that the deadline has cut off does not show why the call failed.
      const isCutOff = !reply.status && (call.expired || performance.now() + TIMER_SLACK_MS >= call.deadline);
      throw giveUp(call, reply.problem, isCutOff ? earlier : undefined);
    }
  }

  async #observed(operation: string | Request, call: Call, attempt: () => Promise<Reply>): Promise<Reply> {
    const [start, earlier] = [performance.now(), call.trace];
    const reply = await attempt();
    const trace = call.trace === earlier ? undefined : call.trace;
    this.onAttempt?.({
      operation: typeof operation === "string" ? operation : routeOf(operation),
      node: trace?.node?.url,
      requestId: trace?.requestId,
      durationMs: performance.now() - start,
      outcome: outcomeOf(reply),
      status: reply.status,
      code: reply.problem?.code ?? "",
    });
    return reply;
  }
}

function summary({ status, code, detail }: Problem): string {
  return status ? `${status} ${code}: ${detail}` : detail;
}

function giveUp(call: Call, problem: Problem, earlier: Problem | undefined): Error {
  const last = problem.status ? new ApiError(problem) : undefined;
  const detail = earlier ? `${summary(problem)}, after ${summary(earlier)}` : summary(problem);
  const options = { cause: call.signal?.aborted ? call.signal.reason : last, requestId: problem.request_id };
  return call.uncertain
    ? new OutcomeUnknownError(`the request may or may not have taken effect: ${detail}`, options)
    : new UnavailableError(`the request was not executed: ${detail}`, options);
}

function backoffMs({ status, retryAfterMs }: Reply, attempts: number, nodeCount: number): number {
  const backoff = Math.min(BACKOFF_FIRST_MS * 2 ** (attempts - 1), BACKOFF_MAX_MS) * (0.5 + Math.random() / 2);
  if (status === 429) return backoff + (retryAfterMs ?? OVERLOADED_MS);
  // The `Retry-After` of a 503 concerns one node, so the other nodes are tried first.
  return backoff + (attempts >= nodeCount ? (retryAfterMs ?? 0) : 0);
}
