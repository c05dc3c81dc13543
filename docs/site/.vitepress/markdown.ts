// Renders Markdown that was written for the repository, so that no page needs syntax for the site.

import { statSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import type { MarkdownEnv, MarkdownRenderer } from "vitepress";
import { address, BASE, ROOT } from "./pages";

type Token = ReturnType<MarkdownRenderer["parse"]>[number];

/** The source files that pages link to: the path in the site, and the path in the repository. */
export const linkedFiles = new Map<string, string>();

export function repositoryMarkdown(markdown: MarkdownRenderer): void {
  markdown.core.ruler.push("repository", ({ tokens, env }) => {
    const { realPath, path }: MarkdownEnv = env;
    for (const token of tokens.flatMap((block) => block.children ?? [])) {
      if (token.type === "link_open") resolveLink(token, relative(ROOT, realPath ?? path));
      // Vue would evaluate {{ … }}.
      if (token.type === "code_inline") token.attrSet("v-pre", "");
    }
    for (const token of tokens.filter((block) => block.type === "fence" && block.info === "mermaid")) {
      token.type = "html_block";
      token.content = `<div class="diagram" data-source="${markdown.utils.escapeHtml(token.content)}"></div>`;
    }
  });
}

function resolveLink(link: Token, page: string): void {
  const [path, anchor] = (link.attrGet("href") ?? "").split("#");
  if (path === "" || path.includes(":")) return;
  const file = join(dirname(page), path);
  if (file.endsWith(".md")) {
    link.attrSet("href", address(file) + (anchor ? `#${anchor}` : ""));
    return;
  }
  if (!statSync(join(ROOT, file)).isFile()) throw new Error(`${page} links to the folder ${path}; link to a file`);
  // Browsers show a text file instead of downloading it. Some web servers hide names that start with a dot.
  const copy = `source/${file.replace(/^\./, "")}${file.endsWith(".png") ? "" : ".txt"}`;
  linkedFiles.set(copy, file);
  link.attrSet("href", BASE + copy);
  link.attrSet("target", "_self");
}
