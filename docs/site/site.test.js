// Uses the built site in a real browser. `./dev nightly site` sets SITE to its folder, and CHROMIUM to the browser.

import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { chromium } from "playwright-core";

const SITE = process.env.SITE;
const ORIGIN = "http://localhost";

// What a user types, and the pages that answer it.
const SEARCHES = {
  "replay flows": /getting-started|damaged-disk/,
  "rollback grab": /getting-started|reference\/orders/,
  "release stock": /getting-started|reference\/orders/,
  "hot key": /operations\/scaling/,
  "spring boot": /clients\/java/,
  扩容: /zh-CN\/production/,
  添加节点: /zh-CN\/production/,
  库存回滚: /zh-CN\/getting-started/,
  黄牛: /zh-CN\/concepts/,
  秒杀: /zh-CN\/(concepts|getting-started)/,
  TLS: /manual-setup|reference\/nodes/,
  "rate limit": /purchase-limits|reference\/grabs/,
  cancel: /reference\/orders/,
  refund: /guides\/checkout/,
  exchange: /reference\/orders/,
  timeout: /guides\/retries/,
  failover: /layouts|guides\/clients/,
  health: /reference\/cluster\./,
  port: /operations\/install/,
  CORS: /reference\/availability/,
  lottery: /guides\/draws/,
  退款: /zh-CN\/checkout/,
  导入: /zh-CN\/spreadsheets/,
  备份: /zh-CN\/concepts/,
  "data center": /layouts|primary|disaster-recovery/,
  "partial refund": /reference\/orders/,
  热点: /zh-CN\/concepts/,
  预热: /zh-CN\/concepts/,
  倒计时: /zh-CN\/checkout/,
  升级: /zh-CN\/production/,
  压测: /zh-CN\/production/,
  如何扩容: /zh-CN\/production/,
  回滚库存: /zh-CN\/getting-started/,
  benchmark: /operations\/performance/,
  "out of memory": /operations\/capacity/,
  "circuit breaker": /guides\/clients/,
  "how do I add a node": /operations\/membership/,
  uninstall: /operations\/install/,
  rollback: /operations\/upgrade\./,
  restock: /faq|reference\/order/,
  backups: /operations\/backup/,
  idempotency: /guides\/retries/,
  nodejs: /clients\/typescript/,
  bundle: /faq/,
  presale: /faq/,
  令牌过期: /zh-CN\/production/,
  slow: /troubleshooting.html#slow/,
  "connection refused": /troubleshooting.html#connection/,
  per_pin: /purchase-limits|reference\/promotions/,
};

const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
after(() => browser.close());

const fileOf = (url) => join(SITE, decodeURIComponent(url.pathname).replace(/\/$/, "/index.html"));

/** Opens a page. The test fails if the page requests anything but a file of the site, or if its script fails. */
async function open(context, path) {
  const page = await browser.newPage();
  const problems = [];
  page.on("pageerror", (error) => problems.push(error.message));
  await page.route("**", (route) => {
    const url = new URL(route.request().url());
    if (url.origin === ORIGIN && existsSync(fileOf(url))) return route.fulfill({ path: fileOf(url) });
    problems.push(url.href);
    return route.abort();
  });
  context.after(async () => {
    await page.close();
    assert.deepEqual(problems, []);
  });
  await page.goto(ORIGIN + path, { waitUntil: "networkidle" });
  return page;
}

const pages = new Map(
  readdirSync(SITE, { recursive: true })
    .filter((path) => path.endsWith(".html"))
    .map((path) => [`/${path}`, readFileSync(join(SITE, path), "utf8")]),
);

test("a search shows the right page among the first three results", async (context) => {
  const page = await open(context, "/");
  await page.getByRole("button", { name: "Search" }).click();
  const results = page.locator("a.result");
  for (const [words, expected] of Object.entries(SEARCHES)) {
    await context.test(words, async () => {
      await page.getByRole("searchbox").clear();
      await results.first().waitFor({ state: "detached" });
      await page.getByRole("searchbox").fill(words);
      await results.first().waitFor();
      const links = await results.evaluateAll((all) => all.slice(0, 3).map((link) => link.getAttribute("href")));
      assert.match(links.join(" "), expected);
    });
  }
});

test("every diagram is drawn", async (context) => {
  const withDiagrams = [...pages].filter(([, html]) => html.includes('class="diagram"'));
  assert.notEqual(withDiagrams.length, 0);
  for (const [path] of withDiagrams) {
    const page = await open(context, path);
    for (const diagram of await page.locator(".diagram").all()) {
      await diagram.locator("> svg:not([aria-roledescription=error])").waitFor();
    }
  }
});

test("the API reference shows the fields of a grab", async (context) => {
  const page = await open(context, "/");
  await page.getByRole("link", { name: "API reference" }).first().click();
  await page.locator('.opblock-post [data-path="/v1/grabs"]').click();
  await page.locator(".opblock.is-open").getByText("order_id").first().waitFor();
});

test("every link leads to a file and a heading", () => {
  const broken = [];
  for (const [path, html] of pages) {
    for (const [, href] of html.matchAll(/<a [^>]*href="([^":]*)"/g)) {
      const url = new URL(href, ORIGIN + path);
      const id = `id="${decodeURIComponent(url.hash.slice(1))}"`;
      const file = fileOf(url);
      if (!existsSync(file) || (url.hash && !readFileSync(file, "utf8").includes(id))) broken.push(`${path}: ${href}`);
    }
  }
  assert.deepEqual(broken, []);
});
