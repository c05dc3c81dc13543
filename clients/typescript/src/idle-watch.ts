/** A client is idle after this long without a request. This is also the interval between its checks. */
const IDLE_MS = 2000;
/** The checks stop after this long without a request, because the client may never be closed. */
const WATCH_MS = 60_000;

/** Schedules the health checks of an idle client, so that it knows of an outage before its next grab. */
export class IdleWatch {
  readonly #createdAt = performance.now();
  #usedAt = this.#createdAt;
  #timer: ReturnType<typeof setInterval> | undefined;

  constructor(readonly check: () => void) {}

  recordRequest(): void {
    this.#usedAt = performance.now();
    // A program may create a client for each call. Checks would keep the connections of all those clients open.
    if (this.#timer || this.#usedAt - this.#createdAt < IDLE_MS) return;
    this.#timer = setInterval(() => this.#onTimer(), IDLE_MS);
    // Some test environments replace timers with numbers.
    this.#timer.unref?.();
  }

  /** Whether the client is idle without checks, and so may have missed an outage. */
  isStale(): boolean {
    return !this.#timer && performance.now() - this.#usedAt >= IDLE_MS;
  }

  stop(): void {
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #onTimer(): void {
    const idleMs = performance.now() - this.#usedAt;
    if (idleMs > WATCH_MS) this.stop();
    else if (idleMs >= IDLE_MS) this.check();
  }
}
