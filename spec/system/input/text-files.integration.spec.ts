import { rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { X509Certificate } from "node:crypto";
import { credentialsOf } from "../../../lib/cli/client-command.js";
import { type Credentials, loadCredentials } from "../../../lib/cli/serve-credentials.js";
import { createLog } from "../../../lib/cli/serve-log.js";
import type { ServeFlags } from "../../../lib/cli/serve.js";
import { ConfigError } from "../../../lib/base/errors.js";
import { CliError } from "../../../lib/cli/terminal.js";
import { openReplicated, waitFor } from "../../../lib/index.js";
import type { OpsRequest } from "../../../lib/ops/http/index.js";
import { TcpTransport } from "../../../lib/node/transport/tcp.js";
import { Authority } from "../../support/certificates.js";
import { ENCODINGS } from "../../support/encodings.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { fuzz } from "../../support/fuzz.js";

const [READ, ADMIN] = ["read-0123456789abcdef", "admin-0123456789abcdef"];
const TOKENS = `# Zoë's clients\nread ${READ} # the dashboard\n\nadmin\t${ADMIN}\n`;
const authority = new Authority("the cluster");
const { cert, key } = authority.issue({ name: "a", uris: ["rxraft://rxraft/a"] });
const directory = temporaryDirectory();
afterAll(() => rmSync(directory, { recursive: true }));

function saved(name: string, content: Uint8Array | string): string {
  writeFileSync(join(directory, name), content);
  return join(directory, name);
}

function load(flags: Partial<ServeFlags>): Promise<Credentials> {
  const log = createLog(new PassThrough(), "json", () => 0);
  return loadCredentials({ id: "a", clusterId: "rxraft", ...flags } as ServeFlags, log);
}

const roleOf = ({ tokens }: Credentials, token: string): unknown =>
  tokens?.value({ headers: { authorization: `Bearer ${token}` } } as OpsRequest);

describe.each(ENCODINGS.filter(([name]) => name !== "Latin-1"))("text in %s", (_, encode) => {
  it("is read from the files of rxraft serve", async () => {
    const [ca, certFile, keyFile] = [
      saved("ca", encode(authority.pem)),
      saved("cert", encode(cert)),
      saved("key", encode(key)),
    ];
    const tls = { tlsCa: ca, tlsCert: certFile, tlsKey: keyFile, httpCert: certFile, httpKey: keyFile };
    const credentials = await load({ tokens: saved("tokens", encode(TOKENS)), ...tls });
    expect([roleOf(credentials, READ), roleOf(credentials, ADMIN)]).toEqual(["read", "admin"]);
    expect(credentials.nodeTls?.value).toEqual({ ca: authority.pem, cert, key });
    expect(credentials.httpTls?.value).toEqual({ cert, key });
  });

  it("is read from the files of a client", async () => {
    const flags = { ca: saved("ca", encode(authority.pem)), tokenFile: saved("token", encode(`${ADMIN}\n`)) };
    expect(await credentialsOf(flags, {})).toMatchObject({ ca: authority.pem, token: { secret: ADMIN } });
  });

  it("is read from the buffers of the option tls", async () => {
    const tls = { ca: [encode(authority.pem)], cert: encode(cert), key: encode(key) };
    const transport = new TcpTransport({ listen: "127.0.0.1:0", tls });
    await expect(transport.start({ clusterId: "rxraft", nodeId: "a" })).resolves.toBeUndefined();
    await transport.stop();
  });
});

describe("text in UTF-16 without a byte order mark", () => {
  const message = "UTF-8, or UTF-16 with a byte order mark";

  it("is refused in a file, with the encodings that work", async () => {
    const loaded = load({ tokens: saved("tokens", Buffer.from(TOKENS, "utf16le")) });
    await expect(loaded).rejects.toThrow(CliError);
    await expect(loaded).rejects.toThrow(message);
  });

  it.each(["ca", "cert", "key"] as const)("is refused in tls.%s, with the encodings that work", (name) => {
    const tls = { ca: authority.pem, cert, key };
    const open = (): unknown =>
      new TcpTransport({ listen: "127.0.0.1:0", tls: { ...tls, [name]: Buffer.from(tls[name], "utf16le") } });
    expect(open).toThrow(ConfigError);
    expect(open).toThrow(message);
  });
});

describe("bytes of another encoding", () => {
  const [OLD, NEW] = ["0a1b2c3d4e5f6071".repeat(4), "9f2c4e6a8b0d1f35".repeat(4)];
  const appended = (text: string, line: string, encoding: BufferEncoding) =>
    Buffer.concat([Buffer.from(`\ufeff${text}`, "utf16le"), Buffer.from(line, encoding)]);
  const withRemark = (text: string, encoding: BufferEncoding) => Buffer.from(`# Zoë's\n${text}`, encoding);

  it("are refused in a secret that was appended to UTF-16, which works if it is UTF-16 too", async () => {
    const loaded = load({ secretFile: saved("secret", appended(`${OLD}\r\n`, `${NEW}\n`, "utf8")) });
    await expect(loaded).rejects.toThrow(CliError);
    await expect(loaded).rejects.toThrow(/^(?!.*9f2c)--secret-file: .* save it as UTF-8/);
    const { secret } = await load({ secretFile: saved("secret", appended(`${OLD}\r\n`, `${NEW}\n`, "utf16le")) });
    expect(secret?.value).toBe(`${OLD}\n${NEW}\n`);
  });

  it("leave a running member with its old secret", async () => {
    const { secret } = await load({ secretFile: saved("secret", appended(`${OLD}\r\n`, "", "utf8")) });
    saved("secret", appended(`${OLD}\r\n`, `${NEW}\n`, "utf8"));
    await secret?.refresh(0);
    expect(secret?.value).toBe(`${OLD}\n`);
  });

  it.each<[string, string, (file: string) => Promise<unknown>]>([
    ["--secret-file", OLD, (secretFile) => load({ secretFile })],
    ["--tokens", TOKENS, (tokens) => load({ tokens })],
    ["--http-cert", cert, (httpCert) => load({ httpCert, httpKey: saved("key", key) })],
    ["--tls-key", key, (tlsKey) => load({ tlsCa: saved("ca", authority.pem), tlsCert: saved("cert", cert), tlsKey })],
    ["--ca", authority.pem, (ca) => credentialsOf({ ca }, {})],
  ])("are refused in a remark of %s, which may have any letter in UTF-8", async (option, text, read) => {
    const refused = read(saved("file", withRemark(text, "latin1")));
    await expect(refused).rejects.toThrow(CliError);
    await expect(refused).rejects.toThrow(new RegExp(`^${option}: .* save it as UTF-8`));
    await expect(read(saved("file", withRemark(text, "utf8")))).resolves.toBeDefined();
  });

  it.each(["ca", "cert", "key"] as const)("are refused in tls.%s", (name) => {
    const tls = { ca: authority.pem, cert, key };
    const opening = (encoding: BufferEncoding) => (): unknown =>
      new TcpTransport({ listen: "127.0.0.1:0", tls: { ...tls, [name]: withRemark(tls[name], encoding) } });
    expect(opening("latin1")).toThrow(ConfigError);
    expect(opening("latin1")).toThrow(`${name} is not text in UTF-8`);
    expect(opening("utf8")).not.toThrow();
  });

  it("in a renewed certificate leave a node in its own thread with the old one", async () => {
    let tls = { ca: Buffer.from(authority.pem), cert: Buffer.from(cert), key: Buffer.from(key) };
    const node = { id: "a", peers: { a: "127.0.0.1:0" }, dataDir: join(directory, "data"), tls: () => tls };
    await using store = await openReplicated({ node, reducer: (state: null) => state, initial: null });
    tls = { ...tls, cert: withRemark(cert, "latin1") };
    const { problems } = await waitFor(store.node, (now) =>
      now.problems.some(({ code }) => code === "certificateRefused"),
    );
    expect(JSON.stringify(problems)).toContain("cert is not text in UTF-8");
  });
});

describe("a file that is no text", () => {
  it("is refused with its cause", async () => {
    const utf32 = Buffer.from(Uint32Array.from(`\ufeff${TOKENS}`, (letter) => letter.charCodeAt(0)).buffer);
    await expect(load({ tokens: saved("tokens", utf32) })).rejects.toThrow(/--tokens: .* save it as UTF-8/);
    const der = saved("ca", new X509Certificate(cert).raw);
    await expect(credentialsOf({ ca: der }, {})).rejects.toThrow(/--ca: .* convert it to PEM/);
    await expect(load({ tokens: directory })).rejects.toThrow(`--tokens: can't read ${directory}`);
  });

  it("is not read to its end", async () => {
    const tokens = saved("large", "");
    truncateSync(tokens, 17 << 20);
    await expect(load({ tokens })).rejects.toThrow("more than 16 MiB");
  });
});

it.each(["utf8", "utf16le"] as const)("any bytes in a tokens file in %s give tokens or a usage error", (encoding) =>
  fuzz(
    Buffer.from(`\ufeff${TOKENS}`, encoding),
    async (bytes) => expect(roleOf(await load({ tokens: saved("tokens", bytes) }), READ)).not.toBe("admin"),
    (error) => error instanceof CliError && error.exitCode === 2 && !error.message.includes("0123456789"),
    100,
  ),
);
