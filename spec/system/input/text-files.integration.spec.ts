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

describe.each(ENCODINGS)("text in %s", (_, encode) => {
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
