import { Call } from "./call.js";
import { failure, type Reply } from "./reply.js";
import type { Request, Transport } from "./transport.js";

/** Each read in flight needs a connection, and page reads may leave that many open to each node. */
export const PAGE_READS_MAX = 16;
export const LEADER_READS_MAX = 32;

/** One request. It has no deadline of its own, and ends when its last caller has left. */
interface Flight {
  readonly request: Request;
  readonly token: string;
  readonly key: string;
  readonly call: Call;
  readonly waiters: Map<Call, (reply: Reply) => void>;
  /** A request that has been silent for the hedge delay may be stuck, so later calls do not join it. */
  joinableUntil: number;
}

/** Limits the reads in flight, and lets identical availability reads share one request. */
export class Reads {
  readonly #shared = new Map<string, Flight>();
  readonly #queue = new Set<Flight>();
  #running = 0;

  constructor(
    readonly transport: Transport,
    readonly limit: number,
  ) {}

  /** Makes one attempt. Returns when the call expires at the latest. */
  async send(request: Request, call: Call): Promise<Reply> {
    const token = call.expired ? failure("the request was not sent", false) : this.transport.token();
    if (typeof token !== "string") return token;
    const flight = this.#join(request, token, call.traceparent);
    const reply = await call.wait<Reply>((deliver) => flight.waiters.set(call, deliver));
    call.trace = flight.call.trace ?? call.trace;
    if (reply) return reply;
    flight.waiters.delete(call);
    if (!flight.waiters.size) {
      this.#unshare(flight);
      this.#queue.delete(flight);
      flight.call.expire(call.aborted);
    }
    return failure("no node responded", flight.call.trace !== undefined);
  }

  #join(request: Request, token: string, traceparent: string | undefined): Flight {
    const key = `${token} ${request.path}`;
    const shared = this.#shared.get(key);
    if (shared && performance.now() < shared.joinableUntil) return shared;
    const call = new Call(Infinity, undefined, traceparent);
    const flight: Flight = { request, token, key, call, waiters: new Map(), joinableUntil: Infinity };
    if (request.anyNode) this.#shared.set(key, flight);
    if (this.#running < this.limit) void this.#fly(flight);
    else this.#queue.add(flight);
    return flight;
  }

  async #fly(flight: Flight): Promise<void> {
    this.#running++;
    flight.joinableUntil = performance.now() + this.transport.hedgeDelayMs;
    const reply = await this.transport.exchange(flight.request, flight.call, {}, flight.token);
    this.#running--;
    this.#unshare(flight);
    // A caller may change its result, so only the last one gets the original.
    let others = flight.waiters.size;
    for (const deliver of flight.waiters.values()) deliver(--others ? copyOf(reply) : reply);
    const [next] = this.#queue;
    if (next && this.#queue.delete(next)) void this.#fly(next);
  }

  #unshare(flight: Flight): void {
    if (this.#shared.get(flight.key) === flight) this.#shared.delete(flight.key);
  }
}

/** A deep copy of parsed JSON, which needs none of the slower machinery of `structuredClone`. */
function copyOf<T>(value: T): T {
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map(copyOf) as T;
  const copy = { ...value };
  for (const name in copy) if (typeof copy[name] === "object" && copy[name] !== null) copy[name] = copyOf(copy[name]);
  return copy;
}
