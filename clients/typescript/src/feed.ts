import type { Change, ChangeType } from "./types.js";

/** How long a node holds a request when there is no new change. */
const WAIT_MS = 10_000;

/** A place in the change feed. Store both fields together. */
export interface FeedPosition {
  /** A cursor, `"0"` for the oldest available change, or `"now"` for the end of the feed. */
  readonly cursor: string;
  /** The id of the feed. With it, a restore fails the read with `other_history` instead of skipping changes. */
  readonly history?: string | undefined;
}

export interface FeedOptions {
  /** The default is the oldest available change. */
  after?: FeedPosition | undefined;
  /** Only these types. `order.*` and `promotion.*` are allowed. */
  types?: readonly ChangeType[] | undefined;
  promotion_id?: string | undefined;
  order_id?: string | undefined;
  /** If false, the iteration stops at the end of the feed. By default it waits for new changes. */
  follow?: boolean | undefined;
  /** Aborting ends the iteration. */
  signal?: AbortSignal | undefined;
}

export interface ChangePage {
  changes: Change[];
  next: string;
  end: string;
  history: string;
}

/** Reads one page. Returns undefined if the read should be repeated. */
type ReadPage = (after: FeedPosition, waitMs: number) => Promise<ChangePage | undefined>;

/** The changes in commit order. A new iteration continues after the last change that was returned. */
export class ChangeFeed implements AsyncIterable<Change> {
  #position: FeedPosition;
  readonly #options: FeedOptions;
  readonly #readPage: ReadPage;

  /** Use `Client.changes` to create a feed. */
  constructor(options: FeedOptions, readPage: ReadPage) {
    this.#position = options.after ?? { cursor: "0" };
    this.#options = options;
    this.#readPage = readPage;
  }

  /** The position after the last change that was returned. Store it when you have processed that change. */
  get position(): FeedPosition {
    return this.#position;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Change, void> {
    const { follow = true, signal } = this.#options;
    while (!signal?.aborted) {
      // "now" is resolved without waiting. A retry of a long poll would move it, and skip changes.
      const page = await this.#readPage(this.#position, follow && this.#position.cursor !== "now" ? WAIT_MS : 0);
      if (!page) continue;
      for (const change of page.changes) {
        if (signal?.aborted) return;
        this.#position = { cursor: change.cursor, history: page.history };
        yield change;
      }
      this.#position = { cursor: page.next, history: page.history };
      if (!follow && page.next >= page.end) return;
    }
  }
}
