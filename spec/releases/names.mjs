// Finds the public names of the build: in its types, in the help of the command, and in the answers of a running node.
import assert from "node:assert/strict";
import { from, mergeMap } from "rxjs";
import { call, cliOf, finish, freePorts, request, ROOT, scratch, serve } from "./common.mjs";
import { namesInTypes } from "./names-in-types.mjs";

const JSON_ROUTES = [
  "/kv",
  "/members",
  "/state.json",
  "/healthz",
  "/readyz",
  "/discovery.json",
  "/metrics.json",
  "/application.json",
  "/store/locks",
];
const OTHER_ROUTES = [
  "/",
  "/kv/key",
  "/events",
  "/transfer",
  "/step-down",
  "/campaign",
  "/elections",
  "/snapshot",
  "/backup",
  "/metrics",
  "/init",
  "/upgrade",
  "/compare",
  "/reset-schedule",
  "/reset-pipe",
  "/store",
  "/store/calls",
  "/store/stream",
  "/store/locks/name",
];

/**
 * Returns the names by kind and owner, such as `{ flags: { "rxraft put": "--if-absent --json" } }`.
 * @param isBrief leaves out the members that are also listed under the name of another type. A record is brief. A
 * check is not, so that a later release may give a name to a type that had none.
 */
export async function publicNames({ isBrief = false } = {}) {
  const kinds = {};
  async function collect(source) {
    for await (const [kind, owner, name] of source)
      ((kinds[kind] ??= {})[owner] ??= new Set()).add(name.replaceAll(" ", "_"));
  }
  await collect(namesInTypes(isBrief));
  await Promise.all([namesInHelp([]).then(collect), collect(namesInService())]);
  return mapSorted(kinds, (owners) => mapSorted(owners, (names) => [...names].sort().join(" ").trim()));
}

async function namesInHelp(words) {
  const { code, out, err } = await finish([cliOf(ROOT), ...words, "--help"]);
  assert.equal(code, 0, err);
  const names = words.length > 0 ? [["commands", "rxraft", words.join(" ")]] : [];
  for (const [, flag] of out.matchAll(/^ {2}(?:-\w, )?(--[\w-]+)/gm))
    if (flag !== "--help") names.push(["flags", ["rxraft", ...words].join(" "), flag]);
  const [commands] = (out.split(/^Commands:\n/m)[1] ?? "").split("\n\n");
  const below = [...commands.matchAll(/^ {2}([a-z][\w-]*)/gm)]
    .map(([, word]) => word)
    .filter((word) => word !== "help");
  await from(below)
    .pipe(mergeMap((word) => namesInHelp([...words, word]), 3))
    .forEach((more) => names.push(...more));
  return names;
}

async function* namesInService() {
  const node = serve(ROOT, "a", { a: await freePorts(2) }, scratch());
  const get = (route) => call(node.port, "GET", route);
  try {
    await node.ready();
    await call(node.port, "PUT", "/kv/key", "value");
    await call(node.port, "PUT", "/kv/leased?ttlMs=600000", "value");
    // A holder and a waiter, so that the lists of locks show all their fields.
    for (const claim of ["holder-0123456789", "waiter-0123456789"]) {
      const { json } = await request(node.port, "PUT", `/store/locks/name?claim=${claim}&ttlMs=600000`);
      for (const field of fieldsOf(json)) yield ["answer fields", "/store/locks/name", field];
    }
    const listed = Object.keys((await get("/")).json.resources).filter((route) => !route.includes("<"));
    for (const route of [...JSON_ROUTES, ...OTHER_ROUTES, ...listed]) {
      // No route takes PATCH, so the answer lists the methods.
      const { status, headers } = await request(node.port, "PATCH", route);
      if (status === 405) for (const method of headers.get("allow").split(/, */)) yield ["routes", route, method];
    }
    for (const route of [...JSON_ROUTES, "/application.json?all=true"]) {
      const { json } = await get(route);
      // The types already give the inner fields of the metrics.
      for (const field of route === "/metrics.json" ? Object.keys(json) : fieldsOf(json))
        yield ["answer fields", route, field];
    }
    for (const field of fieldsOf((await call(node.port, "POST", "/compare", {})).json))
      yield ["answer fields", "/compare", field];
    for (const [, name] of (await get("/metrics")).text.matchAll(/^# TYPE (rxraft\S+)/gm))
      yield ["prometheus", "/metrics", name];
  } finally {
    await node.stop();
  }
}

/** The paths of all fields, such as `leader.id`. */
function fieldsOf(value) {
  if (typeof value !== "object" || value === null) return [];
  if (Array.isArray(value)) return value.flatMap(fieldsOf);
  return Object.entries(value).flatMap(([key, inner]) => [key, ...fieldsOf(inner).map((path) => `${key}.${path}`)]);
}

function mapSorted(object, map) {
  const keys = Object.keys(object).sort();
  return Object.fromEntries(keys.map((key) => [key, map(object[key])]));
}
