/** Returns a module of Node.js, or undefined in a browser. Unlike an import, this leaves nothing for a bundler to resolve. */
export function builtinModule(name: `node:${string}`): unknown {
  const { process } = globalThis as { readonly process?: { getBuiltinModule?(name: string): unknown } };
  try {
    return process?.getBuiltinModule?.(name);
  } catch {
    return undefined; // the edge runtime of Next.js has a stub that throws
  }
}
