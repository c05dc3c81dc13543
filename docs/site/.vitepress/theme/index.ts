// The default theme, with diagrams. Only pages that have a diagram load Mermaid.

import { onContentUpdated, type Theme, withBase } from "vitepress";
import DefaultTheme from "vitepress/theme-without-fonts";
import "./diagrams.css";

declare const mermaid: { render(id: string, source: string): Promise<{ svg: string }> };

const DIAGRAMS = "main .diagram";

let drawn = 0;
let loaded: Promise<unknown> | undefined;

async function drawDiagrams(): Promise<void> {
  if (!document.querySelector(DIAGRAMS)) return;
  loaded ??= new Promise((onload, onerror) => {
    document.head.append(
      Object.assign(document.createElement("script"), { src: withBase("/mermaid.js"), onload, onerror }),
    );
  });
  await loaded;
  for (const diagram of document.querySelectorAll<HTMLElement>(DIAGRAMS)) {
    // Mermaid's own ids are times, and two diagrams with one id are drawn over each other.
    const { svg } = await mermaid.render(`diagram-${drawn++}`, diagram.dataset.source ?? "");
    diagram.innerHTML = svg;
  }
}

export default { extends: DefaultTheme, setup: () => onContentUpdated(drawDiagrams) } satisfies Theme;
