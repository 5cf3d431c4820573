// Shapes the chunks so that the second module format adds little to the tarball: about 30 kB instead of 215 kB.
import { posix, relative } from "node:path";

/**
 * npm sorts the tarball by file name, so the CommonJS copy of a chunk follows the ES module. gzip finds repetitions
 * within 32 kB, so the copy of a smaller chunk takes almost no space. The limit leaves room for imports and exports.
 */
const MAX_CHUNK_BYTES = 29_000;

/**
 * Cuts the bundler's chunks into small ones, and returns the name of the new chunk for each source file.
 * @param chunks the bundler's own chunks; the same entry points need all files of such a chunk
 * @param imports the static imports of each source file
 */
export function chunkNames(chunks, imports) {
  const names = new Map();
  for (const { moduleIds, modules } of chunks) {
    const bytesOf = (files) => files.reduce((sum, file) => sum + modules[file].renderedLength, 0);
    const files = moduleIds.filter((file) => bytesOf([file]) > 0);
    // Only a cycle that is too large by itself is cut. So two chunks import each other only if their sources do.
    const parts = pack(cyclesOf(files, imports), bytesOf).flatMap((part) =>
      pack(
        part.map((file) => [file]),
        bytesOf,
      ),
    );
    for (const part of parts) {
      const [largest] = part.toSorted((a, b) => bytesOf([b]) - bytesOf([a]));
      const name = relative("lib", largest).replace(/\.ts$/, "").replaceAll(/\W/g, "-");
      for (const file of part) names.set(file, name);
    }
  }
  return names;
}

/**
 * Groups the files that import each other, directly or not. Any other file is a group by itself.
 * If the files are in the order of evaluation, a group imports only earlier groups.
 */
function cyclesOf(files, imports) {
  const reached = new Map(files.map((file) => [file, reachableFrom(file, imports)]));
  const cycleOf = (file) => files.filter((other) => reached.get(file).has(other) && reached.get(other).has(file));
  return files.map(cycleOf).filter((cycle, i) => cycle.at(-1) === files[i]);
}

function reachableFrom(start, imports) {
  const files = new Set([start]);
  for (const file of files) for (const imported of imports.get(file) ?? []) files.add(imported);
  return files;
}

/** Joins consecutive groups of files for as long as they fit into a chunk. */
function pack(groups, bytesOf) {
  const parts = [];
  for (const group of groups) {
    const last = parts.at(-1);
    if (last !== undefined && bytesOf(last) + bytesOf(group) <= MAX_CHUNK_BYTES) last.push(...group);
    else parts.push([...group]);
  }
  return parts;
}

/**
 * Returns the code of a CommonJS chunk, with plain names instead of getters and `require_chunk.name`. A call into
 * another chunk then needs no lookup, and the code reads like the ES module, which saves 8 kB in the tarball. This is
 * safe because no export of rxraft ever changes.
 */
export function withPlainBindings({ fileName, code }, chunks) {
  const imports = new Map(chunks.map((chunk) => [chunk.fileName, chunk.imports]));
  code = withPlainExports(code);
  for (const [statement, variable, path] of code.matchAll(/^const (require_\w+) = require\("(.+)"\);/gm)) {
    const imported = chunks.find((chunk) => chunk.fileName === posix.join(fileName, "..", path));
    // In a cycle, the imported chunk may have exported only its functions so far.
    const isCycle = reachableFrom(imported.fileName, imports).has(fileName);
    const taken = new Set(code.match(/(?<![\w$]|[^.]\.)[\w$]+/g));
    const names = new Set();
    code = code.replaceAll(new RegExp(`\\b${variable}\\.([\\w$]+)`, "g"), (access, name) => {
      if (taken.has(name) || (isCycle && !hasFunction(imported.code, name))) return access;
      names.add(name);
      return name;
    });
    if (names.size === 0) continue;
    const bindings = `const { ${[...names].sort().join(", ")} } = require("${path}");`;
    code = code.replace(statement, () => (code.includes(`${variable}.`) ? `${statement}\n${bindings}` : bindings));
  }
  return code;
}

/** Replaces getters with assignments. Like an ES module, the chunk then exports its functions before it imports. */
function withPlainExports(code) {
  const getter =
    /^Object\.defineProperty\(exports, "([\w$]+)", {\s+enumerable: true,\s+get: function\(\) {\s+return (.+);\s+}\s+}\);/gm;
  const assigned = code.replaceAll(getter, (_, name, value) => `exports.${name} = ${value};`);
  let functions = "";
  const rest = assigned.replaceAll(/^exports\.[\w$]+ = ([\w$]+);\n?/gm, (statement, value) => {
    if (!hasFunction(code, value)) return statement;
    functions += `${statement.trim()}\n`;
    return "";
  });
  return rest.replace(/^"use strict";\n/, (directive) => directive + functions);
}

function hasFunction(code, name) {
  return code.includes(`\nfunction ${name}(`);
}
