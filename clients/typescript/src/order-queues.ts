/** A call's place in the queue of its order. */
export interface Ticket {
  /** Resolves when all earlier calls on the order have left. Undefined if there are none. */
  readonly previous: Promise<void> | undefined;
  leave(): void;
}

/** Runs the calls on one order id one after another, in the order in which they were made. */
export class OrderQueues {
  readonly #last = new Map<string, Promise<void>>();

  enter(orderId: string): Ticket {
    const previous = this.#last.get(orderId);
    let resolve: () => void;
    const left = new Promise<void>((deliver) => {
      resolve = deliver;
    });
    this.#last.set(orderId, left);
    const release = () => {
      if (this.#last.get(orderId) === left) this.#last.delete(orderId);
      resolve();
    };
    // A call that timed out in the queue must not let its successor overtake its predecessor.
    return { previous, leave: previous ? () => void previous.then(release) : release };
  }

  /** Resolves when all calls that have entered so far have left. */
  drained(): Promise<unknown> {
    return Promise.all(this.#last.values());
  }
}
