/** How long a node is skipped after a failure, even if it is named as the leader. */
const AVOID_MS = 10_000;

export interface Node {
  /** The base URL, without a trailing slash. */
  readonly url: string;
  /** `host:port`, as in the `qiang-leader` header. */
  readonly address: string;
  avoidUntil: number;
}

/** Chooses the node for each attempt. Requests go only to the configured nodes. */
export class Nodes {
  readonly all: readonly Node[];
  #preferred: Node;

  constructor(urls: readonly string[]) {
    this.all = urls.map(parseNode);
    const first = this.all[0];
    if (!first) throw new TypeError("at least one node URL is required");
    this.#preferred = first;
  }

  /** The given or the preferred node, unless it failed recently. Otherwise the node whose last failure is oldest. */
  pick(node: Node = this.#preferred): Node {
    if (node.avoidUntil <= performance.now()) return node;
    return this.all.reduce((best, other) => (other.avoidUntil < best.avoidUntil ? other : best));
  }

  /** A random node that has not failed recently. If all have, the one whose last failure is oldest. */
  pickAny(): Node {
    const healthy = this.healthy();
    return this.pick(healthy[Math.floor(Math.random() * healthy.length)]);
  }

  healthy(): Node[] {
    const now = performance.now();
    return this.all.filter((node) => node.avoidUntil <= now);
  }

  /** Records a response that does not name the leader. */
  served(node: Node): void {
    node.avoidUntil = 0;
  }

  responded(node: Node, leader: string | null): void {
    this.served(node);
    this.#preferred = this.all.find((other) => other.address === leader?.toLowerCase()) ?? node;
  }

  failed(node: Node): void {
    node.avoidUntil = performance.now() + AVOID_MS;
  }
}

function parseNode(text: string): Node {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (!url || !/^https?:$/.test(url.protocol) || url.username || url.password || url.search || url.hash) {
    throw new TypeError("a node URL must look like http://host:7400 or https://host:7400");
  }
  const port = url.port || (url.protocol === "https:" ? 443 : 80);
  return { url: url.href.replace(/\/+$/, ""), address: `${url.hostname}:${port}`, avoidUntil: 0 };
}
