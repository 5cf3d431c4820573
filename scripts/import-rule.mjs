/** The ESLint rule that keeps the parts of lib apart. eslint.config.js has the tables. */
import { dirname, join, relative, sep } from "node:path";

const LIB = join(import.meta.dirname, "../lib");

export function importRule(tables) {
  return {
    meta: { type: "problem", schema: [] },
    create(context) {
      const check = ({ source }) => {
        if (typeof source?.value !== "string") return;
        const message = problemOf(context.filename, source.value, tables);
        if (message !== undefined) context.report({ node: source, message });
      };
      return { "ImportDeclaration, ExportAllDeclaration, ExportNamedDeclaration": check };
    },
  };
}

/** Says why `file` must not import `specifier`, or returns undefined if it may. */
function problemOf(file, specifier, { folders, layers, packages }) {
  const own = partOf(file, layers);
  if (own === undefined) return "this file belongs to no part: add its folder to LAYERS";
  if (!specifier.startsWith(".")) {
    const allowed = packages[own];
    if (allowed === undefined || allowed.some((name) => `${specifier}/`.startsWith(`${name}/`))) return undefined;
    return `lib/${own} may import no package but: ${allowed.join(", ") || "none"}`;
  }
  const other = partOf(join(dirname(file), specifier), layers);
  if (other === undefined) return `${specifier} belongs to no part of lib`;
  const rowOf = (part) => layers.findIndex((row) => row.includes(part));
  const folderOf = (part) => folders.indexOf(part.split("/")[0]);
  const isAllowed = other === own || (rowOf(other) < rowOf(own) && folderOf(other) <= folderOf(own));
  return isAllowed ? undefined : `lib/${own} must not import lib/${other}`;
}

function partOf(file, layers) {
  const path = `${relative(LIB, file)
    .replaceAll(sep, "/")
    .replace(/\.\w+$/, "")}/`;
  const matches = layers.flat().filter((part) => path.startsWith(`${part}/`));
  return matches.toSorted((a, b) => b.length - a.length)[0];
}
