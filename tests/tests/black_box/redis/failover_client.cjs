// A shop on ioredis or node-redis, with the options of docs/reference/redis.md. Arguments: LIBRARY MODE PORT...
//
// For each line of input, it grabs and prints its server's role. It retries a failed grab, as a shop does.

const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");

const [library, mode, ...ports] = process.argv.slice(2);
const nodes = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));

/** @returns {Promise<(command: string[]) => Promise<unknown>>} */
async function connect() {
  if (library === "ioredis") {
    const Redis = require("ioredis");
    const shop =
      mode === "cluster"
        ? new Redis.Cluster(nodes, { redisOptions: { socketTimeout: 1000 } })
        : new Redis({ sentinels: nodes, name: "qiang", socketTimeout: 1000, sentinelCommandTimeout: 1000 });
    shop.on("error", () => {});
    return (command) => shop.call(...command);
  }
  const { createCluster, createSentinel } = require("redis");
  const shop =
    mode === "cluster"
      ? createCluster({ rootNodes: nodes.map((socket) => ({ socket })) })
      : createSentinel({ sentinelRootNodes: nodes, name: "qiang" });
  await shop.on("error", () => {}).connect();
  return (command) => (mode === "cluster" ? shop.sendCommand("A", false, command) : shop.sendCommand(false, command));
}

async function main() {
  const send = await connect();
  // Other buyers keep the connection busy, so a timeout for idle sockets would not help.
  setInterval(() => send(["HGET", "C_A_0", "b"]).catch(() => {}), 100);
  let step = 0;
  for await (const _ of createInterface({ input: process.stdin })) {
    const grab = ["GRAB", `${process.pid}-${step++}`, "p", "203.0.113.9", "app", "A", "1"];
    const deadline = setTimeout(() => process.exit(1), 40_000);
    let info;
    while (!info) {
      info = await send(grab)
        .then(() => send(["INFO"]))
        .catch(() => sleep(50));
    }
    clearTimeout(deadline);
    console.log(String(info).match(/role:(\w+)/)?.[1]);
  }
  process.exit(0);
}

void main();
