// Retakes the pictures of the web console and of the example shop, on a demo cluster that it starts and stops.
//
// It takes about a minute. It needs `./dev build`, Chromium, a font with Chinese characters, and what the shop needs.
// QIANG_BINARY and CHROMIUM name other programs, and BASE_PORT moves the cluster's ports.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";

/** @import { Browser, Page } from "playwright-core" */

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const QIANG = process.env.QIANG_BINARY ?? resolve(ROOT, process.env.CARGO_TARGET_DIR ?? "target", "debug/qiang");
/** Not the demo's default, so that a demo may run at the same time. */
const BASE_PORT = process.env.BASE_PORT ?? "7440";
const NODE = `http://127.0.0.1:${BASE_PORT}`;

/** When this many of the demo's 1,000 units are paid, the charts show the rush, the sell-out and expired orders. */
const PAID_UNITS_MIN = 980;
/** The demo restocks after two minutes, and the sale is then no longer sold out. */
const SELLS_OUT_WITHIN_MS = 110_000;
const POLL_MS = 1000;
/** The space below the last element of a picture, in pixels. */
const MARGIN_PX = 16;
/** Higher than both pages, because the shop's cart moves when the page scrolls. */
const WINDOW_HEIGHT_PX = 1400;

/** @type {(...words: string[]) => void} */
function qiang(...words) {
  execFileSync(QIANG, [...words, "--server", `127.0.0.1:${BASE_PORT}`, "--yes"]);
}

/**
 * Starts a program, calls `use` with the first URL that it prints, and then stops the program.
 * @type {(program: string, options: string[], use: (url: string) => Promise<void>) => Promise<void>}
 */
async function withServer(program, options, use) {
  const child = spawn(program, options, { stdio: ["ignore", "pipe", "inherit"] });
  await once(child, "spawn");
  const exited = once(child, "exit");
  try {
    for await (const line of createInterface(child.stdout)) {
      const url = /http:\/\/\S+/.exec(line);
      if (url) return await use(url[0]);
    }
    throw new Error(`${program} did not start; see its message above`);
  } finally {
    child.kill();
    await exited;
  }
}

/** @type {(browser: Browser, url: string, width: number) => Promise<Page>} */
async function open(browser, url, width) {
  const page = await browser.newPage({ viewport: { width, height: WINDOW_HEIGHT_PX }, locale: "en-US" });
  await page.goto(url);
  return page;
}

/**
 * Saves the page from its top to the end of the element `last`, and closes it.
 * @type {(page: Page, last: string, file: string) => Promise<void>}
 */
async function save(page, last, file) {
  const bottom = await page.locator(last).evaluate((element) => element.getBoundingClientRect().bottom);
  const clip = { x: 0, y: 0, width: await page.evaluate(() => innerWidth), height: Math.ceil(bottom) + MARGIN_PX };
  await page.mouse.move(0, 0);
  await page.screenshot({ path: join(ROOT, file), clip, animations: "disabled" });
  await page.close();
  console.log(`wrote ${file}`);
}

/** @type {() => Promise<void>} */
async function waitUntilSoldOut() {
  const deadline = Date.now() + SELLS_OUT_WITHIN_MS;
  for (;;) {
    /** @type {{ remaining?: number, confirmed?: number }} */
    const sale = await (await fetch(`${NODE}/v1/promotions/live`)).json();
    if (sale.remaining === 0 && (sale.confirmed ?? 0) >= PAID_UNITS_MIN) return;
    if (Date.now() > deadline) throw new Error(`the demo's sale did not sell out: ${JSON.stringify(sale)}`);
    await sleep(POLL_MS);
  }
}

/** @type {(browser: Browser) => Promise<void>} */
async function takeConsole(browser) {
  // The demo's sale lasts for 30 days. The picture should show a flash sale.
  qiang("promo", "update", "live", "--ends-at", "+2h");
  await waitUntilSoldOut();
  const page = await open(browser, `${NODE}/console#promotion?id=live`, 1200);
  await page.getByText("Healthy").waitFor();
  await save(page, ".charts", "docs/console.png");
}

/** @type {(browser: Browser, url: string) => Promise<void>} */
async function takeShop(browser, url) {
  // Other buyers have been here, so that the stock bars differ.
  for (const [buyer, sku] of ["earbuds", "speaker", "speaker", "speaker"].entries()) {
    const id = `other-${buyer}`;
    qiang("grab", "--order", id, "--pin", id, "--ip", "203.0.113.9", "--replace", `${sku}-sale:1`);
  }
  const page = await open(browser, url, 1240);
  await page.getByText("2 of 5 left").waitFor();
  for (const title of ["Wireless earbuds", "Charging cable", "Charging cable"]) {
    await page.getByRole("button", { name: new RegExp(`^Add for .*${title}`) }).click();
  }
  await save(page, ".shelves", "examples/shop/screenshot.png");
}

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium-headless-shell",
  // Chromium's sandbox does not work as root.
  chromiumSandbox: process.getuid?.() !== 0,
});
try {
  await withServer(QIANG, ["demo", "--traffic", "--base-port", BASE_PORT], async () => {
    await takeConsole(browser);
    const options = ["--qiang", NODE, "--port", "0", "--starts-in", "0"];
    await withServer(join(ROOT, "examples/shop/run"), options, (url) => takeShop(browser, url));
  });
} finally {
  await browser.close();
}
