import { printableLines, shellWord } from "../base/printable.js";
import { KV_LIMITS } from "./kv-service/kv-machine.js";
import {
  type ClientCommand,
  type ClientContext,
  type ClientFlags,
  DEFAULT_LIST_LIMIT,
  print,
  printJson,
  table,
} from "./client-command.js";
import { jsonOf, queryOf, refusalError } from "./cluster-client.js";
import type { HttpCall, HttpReply } from "./http-client.js";
import { CliError, EXIT } from "./terminal.js";

export const putCommand: ClientCommand = {
  name: "put",
  arguments: "<key> [value]",
  summary: "Write a key. Without a value, or with -, the value comes from standard input.",
  options: ["ifAbsent", "ifRevision", "ttlS"],
  examples: [
    ["rxraft put greeting hello", ""],
    ["rxraft put logo < logo.png", "bytes from a file"],
    ['rxraft put -- token "$TOKEN"', "a key or value that may begin with a hyphen"],
    ["rxraft put lock me --if-absent", "exit code 1 if the key exists"],
    ["rxraft put workers/7 up --ttl-s 30", "gone after 30 seconds, unless it is written again"],
  ],
  run: async (context) => {
    const [key = "", text = "-"] = context.args;
    const { maxValueBytes } = KV_LIMITS;
    const body = text === "-" ? await context.readInput(maxValueBytes) : text;
    if (body === null)
      throw new CliError(
        `the input is larger than a value may be, ${maxValueBytes} bytes; nothing was written`,
        EXIT.failed,
      );
    const headers = preconditionOf(context.flags);
    const { ttlS } = context.flags;
    const query = queryOf({ ttlMs: ttlS && 1000 * ttlS });
    const reply = await ask(context, "PUT", `${kvPath(key)}${query}`, { body, headers });
    const { revision, expiresAt } = jsonOf(reply) as { revision: number; expiresAt?: number };
    print(context, { key, revision, created: reply.status === 201, expiresAt }, () => `revision ${revision}`);
    return EXIT.ok;
  },
};

export const getCommand: ClientCommand = {
  name: "get",
  arguments: "<key>",
  summary:
    "Print the bytes of a value; on a terminal, with control characters escaped. The exit code is 1 if the key does not exist.",
  options: ["consistency", "maxStalenessMs"],
  examples: [
    ["rxraft get greeting", ""],
    ["rxraft get greeting --consistency stale --max-staleness-ms 500", "from any node, at most half a second old"],
    ["rxraft get greeting --json", "with the revision, and the value in base64"],
  ],
  run: async (context) => {
    const [key = ""] = context.args;
    const { consistency, maxStalenessMs } = context.flags;
    const reply = await ask(context, "GET", `${kvPath(key)}${queryOf({ consistency, maxStalenessMs })}`);
    if (reply.status !== 200) throw refusalError(reply);
    const { headers, body } = reply;
    if (context.flags.json === true) {
      const stalenessMs = Number.parseInt(String(headers["x-raft-staleness-ms"]), 10); // NaN is printed as null
      const revision = Number(headers.etag?.replaceAll('"', ""));
      printJson(context, { key, revision, value: body.toString("base64"), stalenessMs });
    } else {
      context.write(context.terminal.isInteractive ? `${printableLines(body.toString())}\n` : body);
    }
    return EXIT.ok;
  },
};

export const delCommand: ClientCommand = {
  name: "del",
  arguments: "<key>",
  summary: "Delete a key. The exit code is 1 if the key does not exist.",
  options: ["ifRevision"],
  examples: [["rxraft del greeting", ""]],
  run: async (context) => {
    const [key = ""] = context.args;
    const reply = await ask(context, "DELETE", kvPath(key), { headers: preconditionOf(context.flags) });
    if (reply.status !== 204) throw refusalError(reply);
    print(context, { key, deleted: true }, () => "deleted");
    return EXIT.ok;
  },
};

export const listCommand: ClientCommand = {
  name: "list",
  arguments: "[prefix]",
  summary: "List the keys that begin with the prefix, in order.",
  options: ["limit", "after", "consistency", "maxStalenessMs"],
  examples: [
    ["rxraft list", ""],
    ["rxraft list users/ --limit 10", ""],
    ["rxraft list users/ --limit 10 --after users/ann", "the next ten"],
  ],
  run: async (context) => {
    const page = await listKeys(context);
    print(context, page, () => pageText(page, context));
    return EXIT.ok;
  },
};

/** The response to `GET /kv`. */
interface ListPage {
  readonly entries: readonly { readonly key: string; readonly revision: number; readonly bytes: number }[];
  readonly next: string | null;
}

/** Joins as many pages as --limit needs. Each page is a read of its own. */
async function listKeys(context: ClientContext): Promise<ListPage> {
  const [prefix = ""] = context.args;
  const { limit: wanted = DEFAULT_LIST_LIMIT, consistency, maxStalenessMs } = context.flags;
  const entries: ListPage["entries"][number][] = [];
  for (let { after } = context.flags; ;) {
    const limit = Math.min(wanted - entries.length, KV_LIMITS.maxPageEntries);
    const query = queryOf({ prefix, after, limit, consistency, maxStalenessMs });
    const page = jsonOf(await ask(context, "GET", `/kv${query}`)) as ListPage;
    entries.push(...page.entries);
    if (page.next === null || entries.length >= wanted) return { entries, next: page.next };
    after = page.next;
  }
}

/** Another program may have taken the port of a member, and its success must not pass for that of a write or a read. */
async function ask({ cluster }: ClientContext, method: string, path: string, call?: HttpCall): Promise<HttpReply> {
  const reply = await cluster.anyNode(method, path, call);
  if (reply.status < 300 && reply.headers["x-raft-index"] === undefined) throw refusalError(reply);
  return reply;
}

function pageText({ entries, next }: ListPage, { terminal: { style } }: ClientContext): string[] {
  const rows = entries.map(({ key, revision, bytes }) => [String(revision), String(bytes), key]);
  const more =
    next === null ? [] : [style("dim", `more keys follow; raise --limit, or go on with --after ${shellWord(next)}`)];
  return [...table(["revision", "bytes", "key"], rows, style), ...more];
}

function kvPath(key: string): string {
  if (key === "") throw new CliError("the key is empty; give at least one character", EXIT.usage);
  if (key === "." || key === "..")
    throw new CliError(
      `the key "${key}" can't be sent, because URLs treat it as a directory; use another key`,
      EXIT.usage,
    );
  return `/kv/${encodeURIComponent(key)}`;
}

function preconditionOf({ ifAbsent, ifRevision }: ClientFlags): Record<string, string> {
  if (ifAbsent === true && ifRevision !== undefined)
    throw new CliError("--if-absent and --if-revision exclude each other", EXIT.usage);
  if (ifAbsent === true) return { "If-None-Match": "*" };
  return ifRevision === undefined ? {} : { "If-Match": `"${ifRevision}"` };
}
