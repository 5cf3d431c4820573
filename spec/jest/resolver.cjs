const { existsSync } = require("node:fs");

/** What this worker has resolved. Jest would resolve every import again for each test file. */
const found = new Map();

/**
 * Finds `./name.ts` for an import of `./name.js`, as TypeScript does.
 * @param {string} request
 * @param {import("jest-resolve").ResolverOptions} options
 * @returns {string}
 */
module.exports = function resolve(request, options) {
  const key = `${options.basedir}\n${request}\n${options.conditions}`;
  const known = found.get(key);
  if (known !== undefined && existsSync(known)) return known; // with --watch, files move
  // These packages export only for `import`. The transformer makes CommonJS of them.
  const conditions = /^@?kubernetes-models/.test(request) ? ["import"] : options.conditions;
  const path = options.defaultResolver(request.replace(/^(\.{1,2}\/.*)\.js$/, "$1"), { ...options, conditions });
  found.set(key, path);
  return path;
};
