/** A failed node is skipped at least this long, even if it is named as the leader. Then a probe must find it ready. */
const AVOID_MS = 10_000;
/** A node is near if its latency is at most this factor of the lowest one, plus the margin. */
const NEAR_FACTOR = 1.5;
const NEAR_MARGIN_MS = 1;
/** One response raises a node's latency by at most this factor, so that a pause of the client does not count. */
const LATENCY_RISE_MAX = 1.1;
/** To measure the nodes, the first few reads for each node, and then one read in this many, go to all nodes in turn. */
const FIRST_SAMPLES = 3;
const SAMPLE_EVERY = 16;

export interface Node {
  /** The base URL, without a trailing slash. */
  readonly url: string;
  /** `host:port`, as in the `qiang-leader` header. */
  readonly address: string;
  readonly secure: boolean;
  readonly host: string;
  readonly port: number;
  /** The path under which a gateway serves the API, or an empty string. */
  readonly prefix: string;
  /** Zero unless the node has failed. Then it is the time of its next probe. */
  avoidUntil: number;
  latencyMs: number;
}

/** Chooses the node for each attempt. Requests go only to the configured nodes. */
export class Nodes {
  readonly all: readonly Node[];
  #preferred: Node;
  #reads = 0;
  #turn: number;

  constructor(urls: readonly string[]) {
    this.all = urls.map(parseNode);
    const first = this.all[0];
    if (!first) throw new TypeError("at least one node URL is required");
    this.#preferred = first;
    this.#turn = Math.floor(Math.random() * this.all.length);
  }

  /** The given or the preferred node, unless it has failed. Otherwise the node whose last failure is oldest. */
  pick(node: Node = this.#preferred): Node {
    if (!node.avoidUntil) return node;
    return this.all.reduce((best, other) => (other.avoidUntil < best.avoidUntil ? other : best));
  }

  /** Mostly a random near node. If all nodes have failed, the one whose last failure is oldest. */
  pickNear(): Node {
    const healthy = this.healthy();
    if (++this.#reads <= FIRST_SAMPLES * this.all.length || this.#reads % SAMPLE_EVERY === 0) {
      return healthy[++this.#turn % healthy.length] ?? this.pick();
    }
    const limitMs = Math.min(...healthy.map((node) => node.latencyMs)) * NEAR_FACTOR + NEAR_MARGIN_MS;
    const near = healthy.filter((node) => node.latencyMs <= limitMs);
    return near[Math.floor(Math.random() * near.length)] ?? this.pick();
  }

  healthy(): Node[] {
    return this.all.filter((node) => !node.avoidUntil);
  }

  /** The failed nodes whose probe is due. Their next one is due after the interval. */
  takeDue(intervalMs: number): Node[] {
    const due = this.all.filter((node) => node.avoidUntil && node.avoidUntil <= performance.now());
    for (const node of due) node.avoidUntil = performance.now() + intervalMs;
    return due;
  }

  recovered(node: Node): void {
    node.avoidUntil = 0;
  }

  /** Records a response from the node's own replica. */
  served(node: Node, durationMs: number): void {
    node.avoidUntil = 0;
    // A coarse clock may have measured 0, which could never rise.
    node.latencyMs = Math.min(durationMs, Math.max(node.latencyMs, NEAR_MARGIN_MS) * LATENCY_RISE_MAX);
  }

  responded(node: Node, leader: string | undefined): void {
    node.avoidUntil = 0;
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
  const secure = url.protocol === "https:";
  const port = Number(url.port || (secure ? 443 : 80));
  const prefix = url.pathname.replace(/\/+$/, "");
  // An IPv6 address has brackets only in a URL.
  const host = url.hostname.replace(/^\[|\]$/g, "");
  const address = `${url.hostname}:${port}`;
  return { url: url.origin + prefix, address, secure, host, port, prefix, avoidUntil: 0, latencyMs: Infinity };
}
