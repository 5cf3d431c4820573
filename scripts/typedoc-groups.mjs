// Gives the page of the entry point `rxraft` the groups and the order of lib/index.ts.
import { readFileSync } from "node:fs";
import { Converter, ReflectionGroup } from "typedoc";

export function load({ converter }) {
  const afterTypeDocsGroups = -1000;
  converter.on(Converter.EVENT_RESOLVE_END, regroup, afterTypeDocsGroups);
}

function regroup({ project }) {
  const module = project.children.find(({ name }) => name === "rxraft");
  const [, ...sections] = readFileSync(new URL("../lib/index.ts", import.meta.url), "utf8").split(/^\/\/ # /m);
  module.groups = sections.map((section) => {
    const group = new ReflectionGroup(section.slice(0, section.indexOf("\n")).trim(), module);
    const names = [...section.matchAll(/\{([^}]*)\}/g)].flatMap(([, list]) => list.match(/\w+(?=\s*(,|$))/g));
    group.children = names.flatMap((name) => module.children.filter((child) => child.name === name));
    return group;
  });
  const grouped = new Set(module.groups.flatMap(({ children }) => children));
  const missing = module.children.filter((child) => !grouped.has(child)).map(({ name }) => name);
  if (missing.length > 0) throw new Error(`lib/index.ts has ${missing.join(", ")} in no group`);
}
