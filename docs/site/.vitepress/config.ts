// Builds the repository's Markdown files as a static site. The site loads nothing from other hosts.

import { cpSync } from "node:fs";
import { join } from "node:path";
import { slug } from "github-slugger";
import { defineConfig } from "vitepress";
import { linkedFiles, repositoryMarkdown } from "./markdown";
import { BASE, INDEX, ROOT, sidebar } from "./pages";
import { search } from "./search";

const MODULES = "docs/site/node_modules";

/** Files that the site serves unchanged: the path in the site, and the path in the repository. */
const COPIED_FILES: [string, string][] = [
  ["mermaid.js", `${MODULES}/@mermaid-js/tiny/dist/mermaid.tiny.js`],
  ["api/index.html", "docs/site/api.html"],
  ["api/openapi.json", "server/openapi.json"],
  ["api/swagger-ui.js", `${MODULES}/swagger-ui-dist/swagger-ui-bundle.js`],
  ["api/swagger-ui.css", `${MODULES}/swagger-ui-dist/swagger-ui.css`],
];

export default defineConfig({
  title: "qiang 抢",
  description: "A flash-sale engine that reserves limited stock for a rush of buyers",
  base: BASE,
  srcDir: ROOT,
  srcExclude: ["**/target/**"],
  cacheDir: "node_modules/.cache",
  rewrites: { [INDEX]: "index.md" },
  ignoreDeadLinks: "localhostLinks",
  metaChunk: true,
  head: [["link", { rel: "icon", href: "data:," }]],
  markdown: {
    // The same anchors as on GitHub, so that one link works in both places.
    anchor: { slugify: (heading) => slug(heading) },
    attrs: { disable: true },
    config: repositoryMarkdown,
  },
  themeConfig: {
    nav: [
      { text: "Overview", link: "/README" },
      { text: "API reference", link: "/api/index.html", target: "_self" },
      { text: "Changelog", link: "/CHANGELOG" },
      { text: "中文", link: "/README.zh-CN" },
    ],
    sidebar: sidebar(),
    outline: [2, 3],
    search: { provider: "local", options: search },
  },
  // The pages are outside this folder, so they cannot find its packages by themselves.
  vite: { resolve: { alias: { vue: join(ROOT, MODULES, "vue") } }, build: { chunkSizeWarningLimit: 2000 } },
  buildEnd({ outDir }) {
    for (const [copy, file] of [...COPIED_FILES, ...linkedFiles]) cpSync(join(ROOT, file), join(outDir, copy));
  },
});
