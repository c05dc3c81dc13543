// The buyers of ../../conformance/bench.py, beside ioredis.

import { Agent, get } from "node:http";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { Client, type SalesView } from "../src/index.js";

interface Redis {
  hget(key: string, field: string): Promise<string | null>;
  evalsha(...words: unknown[]): Promise<number>;
}

const [IP, NO_LIMIT] = ["203.0.113.9", 1e9];
const [urls = [], ports = [], [sha] = []] = process.argv.slice(2).map((list) => list.split(","));
// Only `clients/check bench` installs it.
const Redis: new (port: number, host: string) => Redis = createRequire(import.meta.url)("ioredis");
const servers = ports.map((port) => new Redis(Number(port), "127.0.0.1"));
const client = new Client(urls);
let view: SalesView | undefined;
const agent = new Agent({ keepAlive: true, timeout: 5000 });

async function remaining(system: string, server: number, promotion: string): Promise<number> {
  if (system === "qiang") return (await client.availability(promotion)).remaining;
  if (view) return view.sales(promotion)[0]?.remaining ?? Number.NaN;
  if (system === "redis") return Number((await servers[server]?.hget(promotion, "b")) ?? Number.NaN);
  return new Promise((resolve) => {
    get(`${urls[server]}/v1/availability?promotion_id=${promotion}`, { agent }, (response) => {
      const chunks: Buffer[] = [];
      response.on("data", (chunk) => chunks.push(chunk));
      response.on("end", () => resolve(JSON.parse(chunks.join("")).remaining));
    });
  });
}

async function isGranted(system: string, id: string, promotion_id: string): Promise<boolean> {
  if (system === "redis") {
    const words = [promotion_id, `r:${id}`, `p:${id}`, `i:${IP}`, 1, NO_LIMIT, 1, NO_LIMIT, 0];
    return (await servers[0]?.evalsha(sha, 1, ...words)) === 1;
  }
  const items = [{ promotion_id, quantity: 1 }];
  return (await client.grab({ order_id: id, pin: id, ip: IP, channel: "app", items })).granted;
}

console.log("ioredis,node:http");
for await (const line of createInterface({ input: process.stdin })) {
  const [system = "", load, sale, ...numbers] = line.split(" ");
  const [promotions = 1, first = 0, callers = 1, seconds = 0] = numbers.map(Number);
  if (system !== "view") view?.close();
  view = system === "view" ? (view ?? client.salesView("app")) : undefined;
  if (view && !(await view.waitUntilFresh(60_000))) throw view.error;
  const end = performance.now() + seconds * 1000;
  let [buyers, granted] = [0, 0];
  const call = async (_: unknown, caller: number) => {
    while (performance.now() < end) {
      const number = first + buyers++;
      const promotion = `${sale}-${number % promotions}`;
      for (let reads = load === "rush" ? 3 : 1; reads > 0; reads--) {
        if (!((await remaining(system, caller % urls.length, promotion)) >= 0)) throw new Error("a read has failed");
      }
      if (load === "rush" && (await isGranted(system, `${sale}-o${number}`, promotion))) granted++;
    }
  };
  await Promise.all(Array.from({ length: callers }, call));
  console.log(`${buyers} ${granted}`);
}
process.exit();
