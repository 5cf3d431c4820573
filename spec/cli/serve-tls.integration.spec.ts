import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { runProgram } from "../../lib/cli/program.js";
import { createLog } from "../../lib/cli/serve-log.js";
import { serve, type ServeFlags } from "../../lib/cli/serve.js";
import { CliError, EXIT } from "../../lib/cli/terminal.js";
import { Authority } from "../support/certificates.js";

let directory = "";
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), "rxraft-"));
  const { ca, cert, key } = new Authority("the cluster").node("rxraft", "a");
  for (const [name, text] of Object.entries({ ca, cert, key })) writeFileSync(join(directory, `${name}.pem`), text);
});
afterAll(() => {
  rmSync(directory, { recursive: true });
});

const file = (name: string): string => join(directory, name);
const files = (): Pick<ServeFlags, "tlsCa" | "tlsCert" | "tlsKey"> => ({
  tlsCa: file("ca.pem"),
  tlsCert: file("cert.pem"),
  tlsKey: file("key.pem"),
});

/** Starts a single node, stops it once it serves requests, and resolves with the exit code. */
function run(id: string, options: Partial<ServeFlags>): Promise<number> {
  let stop: (reason: string) => void = () => undefined;
  const stopped = new Promise<string>((resolve) => {
    stop = resolve;
  });
  const all: ServeFlags = {
    id,
    clusterId: "rxraft",
    listen: "127.0.0.1:0",
    data: file(`data-${id}`),
    http: { host: "127.0.0.1", port: 0 },
    stopTimeoutMs: 1000,
    trustLoopback: true,
    ...options,
  };
  return serve(
    all,
    createLog(new PassThrough(), "json", () => 0),
    () => {
      stop("enough");
    },
    stopped,
  );
}

async function refusalOf(id: string, options: Partial<ServeFlags>): Promise<[string, number]> {
  const error: unknown = await run(id, options).then(
    () => null,
    (reason: unknown) => reason,
  );
  return error instanceof CliError ? [error.message, error.exitCode] : [String(error), -1];
}

describe("rxraft serve with TLS", () => {
  it("has options for the authority, the certificate and the key", async () => {
    let flags: ServeFlags | null = null;
    const actions = {
      serve: (given: ServeFlags) => Promise.resolve(((flags = given), 0)),
      cluster: () => Promise.resolve(0),
      recover: async () => 0,
      restore: async () => 0,
      import: async () => 0,
      export: async () => 0,
      client: () => Promise.resolve(0),
    };
    const args = [
      "serve",
      "--id",
      "a",
      "--join",
      "--listen",
      "h:1",
      "--data",
      "d",
      "--tls-ca",
      "x",
      "--tls-cert",
      "y",
      "--tls-key",
      "z",
    ];
    await runProgram(args, "1.2.3", actions, { out: () => undefined, err: () => undefined });
    expect(flags).toMatchObject({ tlsCa: "x", tlsCert: "y", tlsKey: "z" });
  });

  it("runs the node that the certificate names", async () => {
    expect(await run("a", files())).toBe(EXIT.ok);
  });

  it("refuses to start a node that the certificate does not name", async () => {
    expect(await refusalOf("b", files())).toEqual([
      "--tls-ca, --tls-cert and --tls-key: the TLS options are not those of this node: the certificate names URI:rxraft://rxraft/a; it must name rxraft://rxraft/b",
      EXIT.usage,
    ]);
  });

  it("names the option that is missing, or whose file is unreadable or not a certificate", async () => {
    expect(await refusalOf("a", { tlsCa: file("ca.pem") })).toEqual([
      "--tls-cert is missing; TLS needs --tls-ca, --tls-cert and --tls-key",
      EXIT.usage,
    ]);
    const [text, code] = await refusalOf("a", { ...files(), tlsKey: file("none.pem") });
    expect([text, code]).toEqual([expect.stringMatching(/^--tls-key: .*ENOENT: no such file/), EXIT.usage]);
    expect(await refusalOf("a", { ...files(), tlsCert: file("key.pem") })).toEqual([
      expect.stringContaining("cert is not a certificate in PEM"),
      EXIT.usage,
    ]);
  });
});

describe("the HTTP port of rxraft serve", () => {
  const everywhere = { http: { host: "0.0.0.0", port: 0 } };
  const tokens = () => (
    writeFileSync(file("tokens"), "admin 0123456789abcdef"),
    { trustLoopback: false, tokens: file("tokens") }
  );

  it.each<[string, () => Partial<ServeFlags>, RegExp]>([
    ["without tokens", () => ({ trustLoopback: false }), /^give --tokens <file>.*--trust-loopback[^\n]*$/],
    [
      "beyond loopback without TLS",
      () => ({ ...everywhere, ...tokens() }),
      /^--http 0.0.0.0:0 .*--http-cert.*--plain-http/,
    ],
    ["with both faults", () => ({ ...everywhere, trustLoopback: false }), /--trust-loopback.*\n.*--plain-http/],
  ])("is refused %s, before any file is written", async (_, flags, message) => {
    expect(await refusalOf("h", flags())).toEqual([expect.stringMatching(message), EXIT.usage]);
    expect(existsSync(file("data-h"))).toBe(false);
  });

  it.each<[string, () => Partial<ServeFlags>]>([
    ["tokens on loopback", tokens],
    ["the name localhost", () => ({ http: { host: "localhost", port: 0 } })],
    ["--plain-http beyond loopback", () => ({ ...everywhere, ...tokens(), plainHttp: true })],
    [
      "HTTPS beyond loopback",
      () => ({ ...everywhere, ...tokens(), httpCert: file("cert.pem"), httpKey: file("key.pem") }),
    ],
  ])("opens with %s", async (_, flags) => {
    expect(await run("open", flags())).toBe(EXIT.ok);
  });
});

describe("rxraft serve with a secret", () => {
  const SECRET = "0123456789abcdef0123456789abcdef";
  afterEach(() => jest.restoreAllMocks());

  it("takes the file rather than RXRAFT_SECRET, and refuses a weak secret in either without quoting it", async () => {
    jest.replaceProperty(process, "env", { ...process.env, RXRAFT_SECRET: "" });
    writeFileSync(file("secret"), `${SECRET}\n`);
    expect(await run("s", { secretFile: file("secret") })).toBe(EXIT.ok);
    const advice = "use at least 32 random characters without a comma, such as the output of `openssl rand -hex 32`";
    expect(await refusalOf("s", {})).toEqual([`RXRAFT_SECRET: the secret is empty; ${advice}`, EXIT.usage]);
    writeFileSync(file("secret"), "hunter2");
    expect(await refusalOf("s", { secretFile: file("secret") })).toEqual([
      `--secret-file: the secret is too short; ${advice}`,
      EXIT.usage,
    ]);
  });

  it("takes certificates rather than RXRAFT_SECRET", async () => {
    jest.replaceProperty(process, "env", { ...process.env, RXRAFT_SECRET: SECRET });
    expect(await run("a", files())).toBe(EXIT.ok);
  });
});
