import { Call, type Trace } from "./call.js";
import { invalidRequest } from "./errors.js";
import { failure, isNodeFailure, needsUpgrade, type Reply, toReply } from "./reply.js";
import type { Transport } from "./transport.js";

/** While fewer batches are in flight, a call is sent at once. */
const BATCHES_FEW = 4;
/** Further batches start at this interval, which keeps a long link full and still lets calls share a batch. */
const BATCH_INTERVAL_MS = 1;
const BATCHES_MAX = 64;
const BATCH_REQUESTS_MAX = 1024;
/** In UTF-16 code units. Even at three bytes each, a batch stays below the node's limit of 1 MiB. */
const BATCH_LENGTH_MAX = 256 * 1024;

interface Entry {
  readonly json: string;
  readonly call: Call;
  readonly deliver: (reply: Reply) => void;
  /** The largest batch that this entry may start. It is halved when a whole batch is rejected. */
  batchSizeMax: number;
  inFlight: boolean;
}

/** Encodes one request of a batch. A request that cannot be encoded fails alone. */
export function encode(request: object): string {
  const json = JSON.stringify(request);
  if (json.length > BATCH_LENGTH_MAX) throw invalidRequest("the request is larger than 256 KiB");
  return json;
}

/** Combines concurrent grabs, settles, confirms and cancels into requests to `POST /v1/batch`. */
export class Batcher {
  #queue: Entry[] = [];
  #senders = 0;
  #starting = false;
  #nextAt = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(readonly transport: Transport) {}

  /** Makes one attempt. Returns when the call expires at the latest. */
  async send(json: string, call: Call): Promise<Reply> {
    const { health } = this.transport;
    if (health.delays(call)) await health.waitForProbes(call);
    if (health.refuses(call)) return failure(health.refusal(), false);
    let entry: Entry | undefined;
    const reply = await call.wait<Reply>((deliver) => {
      entry = { json, call, deliver, batchSizeMax: BATCH_REQUESTS_MAX, inFlight: false };
      this.#queue.push(entry);
      this.#startSender();
    });
    return reply ?? failure("no node responded", entry?.inFlight ?? false);
  }

  /** The sender starts after the current turn of the event loop, so the calls of one turn share a batch. */
  #startSender(isDue = false): void {
    if (this.#starting || this.#senders >= BATCHES_MAX) return;
    if (!isDue && this.#senders >= BATCHES_FEW && performance.now() < this.#nextAt) {
      this.#timer ??= setTimeout(() => this.#startSender(true), BATCH_INTERVAL_MS);
      return;
    }
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#starting = true;
    this.#senders++;
    setImmediate(async () => {
      this.#starting = false;
      this.#nextAt = performance.now() + BATCH_INTERVAL_MS;
      const batch = this.#take();
      if (this.#queue.length) this.#startSender();
      if (batch.length) await this.#sendBatch(batch);
      this.#senders--;
      if (this.#queue.length) this.#startSender();
    });
  }

  #take(): Entry[] {
    const batch: Entry[] = [];
    let length = 0;
    let taken = 0;
    for (const entry of this.#queue) {
      if (!entry.call.expired) {
        length += entry.json.length;
        if (batch[0] && (batch.length >= batch[0].batchSizeMax || length > BATCH_LENGTH_MAX)) break;
        entry.inFlight = true;
        batch.push(entry);
      }
      taken++;
    }
    this.#queue.splice(0, taken);
    return batch;
  }

  async #sendBatch(batch: Entry[]): Promise<void> {
    const deadline = Math.max(...batch.map((entry) => entry.call.deadline));
    const call = new Call(Math.max(1, deadline - performance.now()), undefined, batch[0]?.call.traceparent);
    const body = `{"requests":[${batch.map((entry) => entry.json).join(",")}]}`;
    const trace: Trace = {};
    for (const entry of batch) entry.call.trace = trace;
    const reply = await this.transport.exchange({ method: "POST", path: "/v1/batch", body }, call, trace);
    call.finish();

    if (batch.length > 1 && (reply.status === 400 || reply.status === 413)) {
      for (const entry of batch) {
        entry.batchSizeMax = Math.ceil(batch.length / 2);
        entry.inFlight = false;
        entry.call.uncertain ||= reply.uncertain;
      }
      this.#queue.unshift(...batch);
      return;
    }
    if (reply.problem) {
      for (const entry of batch) entry.deliver(reply);
      return;
    }
    const results = (reply.body as { results?: unknown }).results;
    const complete = Array.isArray(results) && results.length === batch.length;
    batch.forEach((entry, position) => {
      const json = complete ? results[position] : undefined;
      const result = toReply(Number(json?.status) || 0, json);
      if (trace.node && isNodeFailure(result) && !needsUpgrade(result)) this.transport.health.failed(trace.node);
      result.uncertain ||= reply.uncertain;
      result.retryAfterMs = reply.retryAfterMs;
      entry.deliver(result);
    });
  }
}
