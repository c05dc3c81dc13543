// Prints the grabs per second of concurrent callers. Arguments: MODE URL PROMOTION CALLERS SECONDS.

import { Client, type GrabRequest } from "../src/index.js";

const [mode, url = "", promotion = "", callers, seconds] = process.argv.slice(2);
const client = new Client([url]);

async function withFetch(grab: GrabRequest): Promise<boolean> {
  const response = await fetch(`${url}/v1/grabs`, { method: "POST", body: JSON.stringify(grab) });
  return ((await response.json()) as { outcome?: string }).outcome === "granted";
}

const send = mode === "client" ? async (grab: GrabRequest) => (await client.grab(grab)).granted : withFetch;
let sent = 0;

async function measure(): Promise<number> {
  const start = performance.now();
  const before = sent;
  const caller = async () => {
    while (performance.now() - start < Number(seconds) * 1000) {
      const id = `${promotion}-${sent++}`;
      const items = [{ promotion_id: promotion, quantity: 1 }];
      if (!(await send({ order_id: id, pin: id, ip: "203.0.113.9", channel: "app", items }))) {
        throw new Error(`${id} was not granted`);
      }
    }
  };
  await Promise.all(Array.from({ length: Number(callers) }, caller));
  return ((sent - before) * 1000) / (performance.now() - start);
}

await measure(); // The first round is the warm-up.
console.log(Math.round(await measure()), sent);
await client.close();
