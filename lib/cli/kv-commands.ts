import { type ClientCommand, type ClientContext, type ClientFlags, print, table } from "./client-command.js";
import { jsonOf, refusalError } from "./cluster-client.js";
import { CliError, EXIT } from "./terminal.js";

export const putCommand: ClientCommand = {
  name: "put",
  arguments: "<key> [value]",
  summary: "Write a key. Without a value, or with -, the value comes from standard input.",
  options: ["ifAbsent", "ifRevision"],
  examples: [
    ["rxraft put greeting hello", ""],
    ["rxraft put logo < logo.png", "bytes from a file"],
    ["rxraft put lock me --if-absent", "exit code 1 if the key exists"],
  ],
  run: async (context) => {
    const [key = "", text = "-"] = context.args;
    const body = text === "-" ? await context.readInput() : text;
    const headers = preconditionOf(context.flags);
    const reply = await context.cluster.anyNode("PUT", kvPath(key), { body, headers });
    const { revision } = jsonOf(reply) as { revision: number };
    print(context, { key, revision, created: reply.status === 201 }, () => `revision ${revision}`);
    return EXIT.ok;
  },
};

export const getCommand: ClientCommand = {
  name: "get",
  arguments: "<key>",
  summary: "Print the bytes of a value. The exit code is 1 if the key does not exist.",
  options: ["consistency", "maxStalenessMs"],
  examples: [
    ["rxraft get greeting", ""],
    ["rxraft get greeting --consistency stale --max-staleness-ms 500", "from any node, at most half a second old"],
    ["rxraft get greeting --json", "with the revision, and the value in base64"],
  ],
  run: async (context) => {
    const [key = ""] = context.args;
    const reply = await context.cluster.anyNode("GET", `${kvPath(key)}${queryOf(readParams(context.flags))}`);
    if (reply.status !== 200) throw refusalError(reply);
    const { headers, body } = reply;
    if (context.flags.json === true) {
      const stalenessMs = Number.parseInt(String(headers["x-raft-staleness-ms"]), 10); // NaN is printed as null
      const revision = Number(headers.etag?.replaceAll('"', ""));
      context.write(`${JSON.stringify({ key, revision, value: body.toString("base64"), stalenessMs })}\n`);
    } else {
      context.write(body);
      if (context.terminal.isInteractive) context.write("\n");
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
    const reply = await context.cluster.anyNode("DELETE", kvPath(key), { headers: preconditionOf(context.flags) });
    if (reply.status !== 204) throw refusalError(reply);
    print(context, { key, deleted: true }, () => "deleted");
    return EXIT.ok;
  },
};

export const listCommand: ClientCommand = {
  name: "list",
  arguments: "[prefix]",
  summary: "List the keys that begin with the prefix, in order.",
  options: ["limit", "consistency", "maxStalenessMs"],
  examples: [
    ["rxraft list", ""],
    ["rxraft list users/ --limit 10", ""],
  ],
  run: async (context) => {
    const [prefix = ""] = context.args;
    const query = queryOf({ prefix, limit: context.flags.limit, ...readParams(context.flags) });
    const page = await context.cluster.json<ListPage>(context.cluster.anyNode("GET", `/kv${query}`));
    print(context, page, () => pageText(page, context));
    return EXIT.ok;
  },
};

/** The response to `GET /kv`. */
interface ListPage {
  readonly entries: readonly { readonly key: string; readonly revision: number; readonly bytes: number }[];
  readonly next: string | null;
}

function pageText({ entries, next }: ListPage, { terminal: { style } }: ClientContext): string {
  const rows = entries.map(({ key, revision, bytes }) => [String(revision), String(bytes), key]);
  const more = next === null ? "" : `\n${style("dim", `more keys follow after ${next}; see --limit`)}`;
  return `${table(["revision", "bytes", "key"], rows, style)}${more}`;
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

function readParams({ consistency, maxStalenessMs }: ClientFlags): Record<string, string | number | undefined> {
  return { consistency, maxStalenessMs };
}

function queryOf(params: Readonly<Record<string, string | number | undefined>>): string {
  const pairs = Object.entries(params).flatMap(([name, value]) =>
    value === undefined ? [] : `${name}=${encodeURIComponent(value)}`,
  );
  return pairs.length === 0 ? "" : `?${pairs.join("&")}`;
}
