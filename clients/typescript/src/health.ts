import { setTimeout as sleep } from "node:timers/promises";
import type { Call } from "./call.js";
import { newHeaders } from "./http.js";
import { IdleWatch } from "./idle-watch.js";
import type { Node } from "./nodes.js";
import type { Transport } from "./transport.js";

/** An outage is known when no node has been ready for this long. A grab with a longer timeout keeps waiting. */
const OUTAGE_MS = 10_000;
/** A grab counts as new for this long, because its own failure may be what starts the probes. */
const NEW_GRAB_MS = 1000;
const PROBE_INTERVAL_MS = 250;
/** A connection attempt keeps the process alive. This gap after each probe lets it exit. */
const PROBE_GAP_MS = 50;
/** Enough for a handshake with a distant node. */
const PROBE_TIMEOUT_MS = 1000;
/** The probes stop after this long without a failure or a refused grab, because the client may never be closed. */
const PROBE_IDLE_MS = 60_000;

/** A node that is not ready reports an "outage", or is "recovering". Without its own response, it is "unknown". */
type Readiness = "ready" | "outage" | "recovering" | "unknown";

interface Report {
  readiness: Readiness;
  /** Why the node sent no response. */
  cause?: string | undefined;
}

function isNewGrab(call: Call): boolean {
  return !call.uncertain && performance.now() < call.refusableUntil;
}

/** Checks silent nodes. On suspicion, probes all nodes until one is ready, and so detects an outage. */
export class Health {
  readonly #checks = new Map<Node, { until: number; result: Promise<Report> }>();
  readonly #probed = new Set<Node>();
  readonly #reports = new Map<Node, Report>();
  readonly idleWatch: IdleWatch = new IdleWatch(() => void this.#checkCurrentNode());
  #isProbing = false;
  /**
   * The first failed call since a node was last known to be ready. Failed probes alone prove no outage, because a
   * gateway may block them, or a platform may pause an idle process.
   */
  #failingSince: number | undefined;
  #neededAt = 0;
  #isOutage = false;
  /** Resumes each waiting grab. Exists until the first probes have shown whether there is an outage. */
  #waiters: (() => void)[] | undefined;

  constructor(readonly transport: Transport) {}

  /** All slow requests to a node share one check for each hedge delay. */
  async isReady(node: Node): Promise<boolean> {
    const { hedgeDelayMs } = this.transport;
    let check = this.#checks.get(node);
    // A timer may fire up to a millisecond early.
    if (!check || check.until <= performance.now() + 1) {
      check = { until: performance.now() + hedgeDelayMs, result: this.#readiness(node, hedgeDelayMs) };
      this.#checks.set(node, check);
    }
    return (await check.result).readiness === "ready";
  }

  failed(node: Node): void {
    this.transport.nodes.failed(node);
    this.#neededAt = performance.now();
    this.#failingSince ??= this.#neededAt;
    this.#startProbes();
  }

  /** Ends the outage, or the suspicion of one. */
  reset(): void {
    if (!this.#isProbing) return;
    this.#isProbing = false;
    this.#failingSince = undefined;
    this.#isOutage = false;
    this.#reports.clear();
    this.#endFirstProbes();
  }

  beginRequest(): void {
    for (const node of this.transport.nodes.takeDue(this.#probeTimeoutMs())) void this.#readmit(node);
    if (!this.transport.http.supportsBackground) return;
    if (this.idleWatch.isStale()) this.#startProbes();
    this.idleWatch.recordRequest();
  }

  beginGrab(call: Call): void {
    if (call.timeoutMs > OUTAGE_MS) return;
    call.refusableUntil = call.deadline - call.timeoutMs + NEW_GRAB_MS;
    if (this.transport.http.supportsBackground && this.idleWatch.isStale()) this.#startProbes();
  }

  /** Whether the call is a new grab in a known outage. A refused call stays refused. */
  refuses(call: Call): boolean {
    if (this.#isOutage && isNewGrab(call)) {
      call.refused = true;
      this.#neededAt = performance.now();
    }
    return call.refused;
  }

  /** Why new grabs are refused. If no node responds, the fault may be in the client's settings. */
  refusal(): string {
    const causes = [...this.#reports.values()].map((report) => report.cause);
    if (causes.length && causes.every(Boolean)) return `no node is reachable: ${causes.join("; ")}`;
    return "the cluster has an outage: no node is ready";
  }

  /** A new grab waits for the first probes. Sent to a silent node, it could no longer be refused. */
  delays(call: Call): boolean {
    if (!this.#waiters || !isNewGrab(call)) return false;
    // Unless a call has failed, the probes may take at most half of the grab's time.
    return this.#failingSince !== undefined || call.deadline - performance.now() >= 2 * this.#probeTimeoutMs();
  }

  /** Refuses a delayed call if they find an outage. Returns when the call expires at the latest. */
  async waitForProbes(call: Call): Promise<void> {
    await call.wait<void>((resume) => this.#waiters?.push(resume));
    call.refused ||= this.#isOutage;
  }

  async #readmit(node: Node): Promise<void> {
    const { readiness } = await this.#readiness(node, this.#probeTimeoutMs());
    if (readiness === "ready") this.transport.nodes.recovered(node);
  }

  async #checkCurrentNode(): Promise<void> {
    if (!(await this.isReady(this.transport.nodes.pick(undefined)))) this.#startProbes();
  }

  #startProbes(): void {
    if (this.#isProbing || this.transport.closed) return;
    this.#isProbing = true;
    this.#neededAt = performance.now();
    // If probes still run, a node was ready a moment ago.
    if (!this.#probed.size) this.#waiters = [];
    for (const node of this.transport.nodes.all) if (!this.#probed.has(node)) void this.#probe(node);
  }

  #probeTimeoutMs(): number {
    return Math.max(this.transport.hedgeDelayMs, PROBE_TIMEOUT_MS);
  }

  async #probe(node: Node): Promise<void> {
    this.#probed.add(node);
    while (this.#isProbing && !this.transport.closed) {
      const interval = sleep(PROBE_INTERVAL_MS, undefined, { ref: false });
      this.#record(node, await this.#readiness(node, this.#probeTimeoutMs()));
      await sleep(PROBE_GAP_MS, undefined, { ref: false });
      await interval;
    }
    this.#probed.delete(node);
  }

  #record(node: Node, report: Report): void {
    const { readiness } = report;
    const { nodes } = this.transport;
    if (readiness === "ready" && this.#isOutage) nodes.responded(node, undefined);
    if (readiness === "ready" || performance.now() - this.#neededAt > PROBE_IDLE_MS) this.reset();
    if (!this.#isProbing) return;
    const reports = [...this.#reports.set(node, report).values()].map((one) => one.readiness);
    const failingMs = this.#failingSince === undefined ? 0 : performance.now() - this.#failingSince;
    const isLong = reports.includes("outage") || failingMs >= OUTAGE_MS;
    this.#isOutage = isLong && reports.length === nodes.all.length && !reports.includes("recovering");
    if (readiness === "recovering" || reports.length === nodes.all.length) this.#endFirstProbes();
  }

  #endFirstProbes(): void {
    for (const resume of this.#waiters ?? []) resume();
    this.#waiters = undefined;
  }

  #readiness(node: Node, timeoutMs: number): Promise<Report> {
    return new Promise((deliver) => {
      const resolve = (readiness: Readiness, cause?: string) => deliver({ readiness, cause });
      const token = this.transport.token();
      if (typeof token !== "string") return resolve("unknown", token.problem?.detail);
      const message = { method: "GET", path: "/readyz", background: true };
      const abort = this.transport.http.send(node, message, newHeaders(token), (response) => {
        clearTimeout(timer);
        if ("error" in response) return resolve("unknown", `${node.url}: ${response.error}`);
        if (response.status < 500) return resolve("ready");
        const outage = (response.json as { outage?: unknown } | undefined)?.outage;
        resolve(outage === true ? "outage" : outage === false ? "recovering" : "unknown");
      });
      const timer = setTimeout(() => {
        abort();
        resolve("unknown", `${node.url} did not respond`);
      }, timeoutMs);
      // In some runtimes, a timer is a number.
      timer.unref?.();
    });
  }
}
