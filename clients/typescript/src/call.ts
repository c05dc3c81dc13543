import type { Node } from "./nodes.js";

/** The longest delay that `setTimeout` accepts. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

/** Where an HTTP request went. The calls of a batch share it. */
export interface Trace {
  requestId?: string;
  /** The node that responded, or else the last one that was tried. */
  node?: Node;
}

/** The deadline of one call, and what is known about its earlier attempts. */
export class Call {
  readonly deadline: number;
  /** The deadline has passed, or the caller has aborted the call. */
  expired = false;
  aborted = false;
  /** Until this time, a known outage refuses the call. Only grabs set it. */
  refusableUntil = 0;
  refused = false;
  /** An attempt got no definite response, so it may have taken effect, or may still do so. */
  uncertain = false;
  /** That of the last attempt that left the client's queues. */
  trace: Trace | undefined;
  /** Its timers do not keep the process alive. */
  isBackground = false;
  readonly #timer: ReturnType<typeof setTimeout> | undefined;
  #interrupt: ((value: undefined) => void) | undefined;

  constructor(
    readonly timeoutMs: number,
    readonly signal?: AbortSignal,
    /** The W3C trace context of the caller. */
    readonly traceparent?: string,
  ) {
    checkDuration("timeoutMs", timeoutMs);
    this.deadline = performance.now() + timeoutMs;
    if (timeoutMs < Infinity) this.#timer = setTimeout(this.#expire, Math.min(timeoutMs, TIMER_MS_MAX));
    this.expired = signal?.aborted ?? false;
    signal?.addEventListener("abort", this.#expire);
  }

  readonly #expire = (): void => this.expire(this.signal?.aborted ?? false);

  inBackground(): this {
    this.isBackground = true;
    // In some runtimes, a timer is a number.
    this.#timer?.unref?.();
    return this;
  }

  expire(aborted: boolean): void {
    this.expired = true;
    this.aborted = aborted;
    this.#interrupt?.(undefined);
  }

  /** Waits until `start` delivers a value. Returns undefined if the call expires first. One wait at a time. */
  wait<T>(start: (deliver: (value: T) => void) => void): Promise<T | undefined> {
    return new Promise((resolve) => {
      if (this.expired) return resolve(undefined);
      this.#interrupt = resolve;
      start(resolve);
    });
  }

  /** Waits until `event` resolves or the call expires. */
  waitFor(event: Promise<void>): Promise<void> {
    return this.wait((deliver) => void event.then(deliver));
  }

  finish(): void {
    clearTimeout(this.#timer);
    this.signal?.removeEventListener("abort", this.#expire);
  }
}

export function checkDuration(name: string, value: number): number {
  if (!(value > 0)) throw new RangeError(`${name} must be positive, not ${value}`);
  return value;
}
