import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { Call, Trace } from "./call.js";
import type { Node, Nodes } from "./nodes.js";
import { failure, isNodeFailure, type Reply, toReply } from "./reply.js";

const USER_AGENT = "qiang-typescript/0.3.0";
/** The most copies of one request that are in flight at a time. */
const COPIES_MAX = 3;
/** After this many hedge delays, the connection counts as lost even though its node is ready. */
const STALL_DELAYS = 10;
/** The shortest interval between health checks during a long poll. */
const LONG_POLL_CHECK_MS = 1000;
/** The error codes of Node.js that prove that a request was not sent. */
const NOT_SENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$|CERT|UNABLE_TO_VERIFY|WRONG_VERSION/;

export interface Request {
  method: "GET" | "POST" | "PATCH" | "DELETE";
  path: string;
  body?: string;
  /** A second or late copy of the request would do harm. */
  once?: boolean;
  /** How long the node may hold the request, for a long poll. */
  waitMs?: number;
  /** Use this node unless it fails. */
  node?: Node | undefined;
  /** The default is `application/json`. */
  contentType?: string;
  /** Every node answers it from its own replica, so such requests are spread over the nodes. */
  anyNode?: boolean;
}

type Headers = Record<string, string> & { "x-request-id": string };

/** The method and the path, without ids. */
export function routeOf({ method, path }: Request): string {
  return `${method} ${path.replace(/\?.*/, "").replace(/^(\/v1\/[^/]+\/)[^/]+/, "$1{id}")}`;
}

/** Sends one request, and a copy to another node if the first node is silent and fails a health check. */
export class Transport {
  closed = false;
  readonly #open = new Set<AbortController>();
  readonly #token: string | (() => string) | undefined;

  constructor(
    readonly nodes: Nodes,
    readonly hedgeDelayMs: number,
    readonly fetcher: typeof fetch,
    token: string | (() => string) | undefined,
  ) {
    if (typeof token === "string") authorization(token);
    this.#token = token;
  }

  /** Returns the first reply, and fills in `trace`. Never throws, and returns when the call expires at the latest. */
  async exchange(request: Request, call: Call, trace: Trace = {}): Promise<Reply> {
    if (this.closed) return failure("the client is closed", false);
    const headers: Headers = {
      "content-type": request.contentType ?? "application/json",
      "user-agent": USER_AGENT,
      "x-request-id": randomUUID(),
    };
    if (call.traceparent) headers.traceparent = call.traceparent;
    try {
      const token = this.#token;
      if (token !== undefined) headers.authorization = authorization(typeof token === "function" ? token() : token);
    } catch (error) {
      return failure(`the token callback failed: ${error}`, false);
    }
    const done = new AbortController();
    this.#open.add(done);
    const used: Node[] = [];
    const first = await call.wait<[Reply, Trace]>(async (deliver) => {
      while (!done.signal.aborted && used.length < (request.once ? 1 : COPIES_MAX)) {
        const node = request.anyNode ? this.nodes.pickAny() : this.nodes.pick(request.node);
        used.push(node);
        call.trace = Object.assign(trace, { node, requestId: headers["x-request-id"] });
        void this.#send(node, request, headers, done.signal).then(deliver);
        await this.#untilSilent(node, request.waitMs ?? 0, headers, done.signal);
        if (!done.signal.aborted) this.nodes.failed(node);
      }
    });
    done.abort();
    this.#open.delete(done);
    const last = used.at(-1);
    if (first) {
      const [reply, origin] = first;
      Object.assign(trace, origin);
      return { ...reply, uncertain: reply.uncertain || used.length > 1 };
    }
    if (!last) return failure("the request was not sent", false);
    if (!call.signal?.aborted) this.nodes.failed(last);
    return failure(`${last.url} did not respond`, true);
  }

  /** Returns early if the call expires or the client is closed. */
  async pause(call: Call, delayMs: number): Promise<void> {
    const done = new AbortController();
    this.#open.add(done);
    await call.wait((deliver) => void sleep(delayMs, undefined, { signal: done.signal }).then(deliver, deliver));
    done.abort();
    this.#open.delete(done);
  }

  close(): void {
    this.closed = true;
    for (const done of this.#open) done.abort();
  }

  async #send(
    node: Node,
    { method, path, body, anyNode }: Request,
    headers: Headers,
    signal: AbortSignal,
  ): Promise<[Reply, Trace]> {
    let reply: Reply;
    let leader: string | null = null;
    let requestId = headers["x-request-id"];
    try {
      const init = { method, body: body ?? null, signal, headers, redirect: "manual" } as const;
      const response = await this.fetcher(node.url + path, init);
      reply = toReply(response.status, parseJson(await response.text()));
      const retryAfter = response.headers.get("retry-after") ?? "";
      if (/^\d{1,9}$/.test(retryAfter)) reply.retryAfterMs = Number(retryAfter) * 1000;
      leader = response.headers.get("qiang-leader");
      // A gateway may have replaced the id.
      requestId = response.headers.get("x-request-id") ?? requestId;
    } catch (error) {
      const cause = ((error as Error | undefined)?.cause ?? error) as { code?: unknown; syscall?: unknown } | undefined;
      const notSent = cause?.syscall === "connect" || NOT_SENT.test(String(cause?.code));
      reply = failure(`${node.url}: ${cause}`, !notSent);
    }
    if (signal.aborted) return [reply, { node, requestId }];
    if (isNodeFailure(reply)) this.nodes.failed(node);
    else if (anyNode) this.nodes.served(node);
    else this.nodes.responded(node, leader);
    return [reply, { node, requestId }];
  }

  /** Returns when the node fails a health check, when the request has stalled, or when `done` is aborted. */
  async #untilSilent(node: Node, waitMs: number, headers: Headers, done: AbortSignal): Promise<void> {
    const stalledAt = performance.now() + waitMs + STALL_DELAYS * this.hedgeDelayMs;
    const intervalMs = Math.max(this.hedgeDelayMs, waitMs ? LONG_POLL_CHECK_MS : 0);
    try {
      while (performance.now() < stalledAt) {
        await sleep(intervalMs, undefined, { signal: done });
        const signal = AbortSignal.timeout(Math.ceil(this.hedgeDelayMs));
        const init = { signal, headers, redirect: "manual" } as const;
        const response = await this.fetcher(`${node.url}/readyz`, init);
        await response.arrayBuffer();
        if (response.status >= 500) return;
      }
    } catch {
      // The health check failed, or the request is done.
    }
  }
}

function authorization(token: string): string {
  if (!/^[!-~]+$/.test(token)) throw new TypeError("the token must be printable ASCII without whitespace");
  return `Bearer ${token}`;
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
