// Runs a sale through openapi-fetch, with the types of openapi-typescript at its default settings. Each request has
// only the fields that it needs, so the compiler fails if the types require more.

import createClient from "openapi-fetch";
import type { components, paths } from "./schema.js";

declare const process: { argv: string[] };

const client = createClient<paths>({ baseUrl: process.argv[2] });

function assertEqual<T>(actual: T, expected: T): void {
  const [got, wanted] = [actual, expected].map((value) => JSON.stringify(value));
  if (got !== wanted) throw new Error(`expected ${wanted}, got ${got}`);
}

async function ok<T>(request: Promise<{ data?: T; error?: unknown }>): Promise<T> {
  const { data, error } = await request;
  if (data === undefined) throw new Error(JSON.stringify(error));
  return data;
}

function grab(order_id: string): components["schemas"]["Grab"] {
  return { order_id, pin: "alice", ip: "203.0.113.9", channel: "app", items: [{ promotion_id: "tea", quantity: 1 }] };
}

const tea = { path: { promotion_id: "tea" } };
const ofTea = { query: { promotion_id: "tea" } };
const order = (order_id: string): { path: { order_id: string } } => ({ path: { order_id } });

async function manageAPromotion(): Promise<void> {
  const created = await ok(client.POST("/v1/promotions", { body: { promotion_id: "tea", quantity: 2 } }));
  assertEqual(created.channels.length, 4);
  const body = { add_quantity: 1, expected_version: created.version, ends_at: null };
  assertEqual((await ok(client.PATCH("/v1/promotions/{promotion_id}", { params: tea, body }))).remaining, 3);
  assertEqual((await ok(client.POST("/v1/promotions/{promotion_id}/stop", { params: tea }))).state, "stopped");
  assertEqual((await ok(client.POST("/v1/promotions/{promotion_id}/resume", { params: tea }))).state, "active");
  const listed = await ok(client.GET("/v1/promotions", { params: { query: { promotion_id: ["tea", "unknown"] } } }));
  assertEqual(listed.promotions.length, 1);
}

async function sell(): Promise<void> {
  assertEqual((await ok(client.POST("/v1/grabs", { body: grab("o-1") }))).outcome, "granted");
  const requests = ["o-2", "o-3", "o-4"].map((id) => ({ grab: grab(id) }));
  const grabs = await ok(client.POST("/v1/batch", { body: { requests } }));
  assertEqual(
    grabs.results.map(({ outcome, code }) => outcome ?? code),
    ["granted", "granted", "sold_out"],
  );
  assertEqual((await client.POST("/v1/grabs", { body: grab("o-5") })).error?.code, "sold_out");

  const params = order("o-1");
  assertEqual((await ok(client.PATCH("/v1/orders/{order_id}", { params, body: { pin: "bob" } }))).pin, "bob");
  assertEqual((await ok(client.POST("/v1/orders/{order_id}/confirm", { params }))).state, "confirmed");
  const cancelled = client.POST("/v1/orders/{order_id}/cancel", { params: order("o-2"), body: { reason: "user" } });
  assertEqual((await ok(cancelled)).state, "returned");
  const cancels = client.POST("/v1/batch", { body: { requests: [{ cancel: { order_id: "o-3", reason: "stock" } }] } });
  assertEqual((await ok(cancels)).results[0].state, "returned");
}

async function readTheSale(): Promise<void> {
  assertEqual((await ok(client.GET("/v1/orders", { params: ofTea }))).orders.length, 3);
  const flows = await ok(client.GET("/v1/flows", { params: ofTea, parseAs: "text" }));
  const lines: components["schemas"]["Flow"][] = flows.split(/\n(?!$)/).map((line) => JSON.parse(line));
  assertEqual(lines.filter(({ type }) => type === "granted").length, 3);
  const returns = await ok(client.GET("/v1/changes", { params: { query: { type: ["order.returned"] } } }));
  assertEqual(returns.changes?.length, 2);
  assertEqual((await ok(client.GET("/v1/availability", { params: ofTea }))).promotion_id, "tea");
}

async function administer(): Promise<void> {
  const { version } = await ok(client.GET("/v1/config"));
  assertEqual((await ok(client.PUT("/v1/config", { body: { version, degraded: true } }))).degraded, true);
  assertEqual((await ok(client.GET("/v1/cluster"))).nodes.length, 1);
  const calledOff = await ok(client.POST("/v1/promotions/{promotion_id}/call-off", { params: tea, body: {} }));
  assertEqual(calledOff.confirmed, 1);
}

await manageAPromotion();
await sell();
await readTheSale();
await administer();
