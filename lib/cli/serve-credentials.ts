import { X509Certificate } from "node:crypto";
import { stat } from "node:fs/promises";
import { createSecureContext } from "node:tls";
import {
  type AccessRole,
  type Authorize,
  bearerTokens,
  hashOf,
  ROLES,
  TOKEN_PATTERN,
  TOKEN_RULE,
  tokenHashOf,
} from "../ops/http/access.js";
import type { OpsRequest } from "../ops/http/exchange.js";
import type { KeyPair } from "./kv-service/http.js";
import { certificateBlocksIn, needsRenewal, validityOf } from "../node/transport/tcp/certificate-expiry.js";
import { parseSecrets, SECRET_RULE } from "../node/transport/tcp/secret.js";
import { checkKeyOf, checkNodeTls, type TlsOptions } from "../node/transport/tcp/tls.js";
import type { Log } from "./serve-log.js";
import type { ServeFlags } from "./serve.js";
import { CliError, EXIT, shortMessageOf } from "./terminal.js";
import { pathOf, readTextFile } from "./text-file.js";

const HOUR_MS = 3_600_000;

/** The secret, certificates and tokens of `rxraft serve`. A field is null if its options are not given. */
export type Credentials = Readonly<{
  secret: Credential<string> | null;
  nodeTls: Credential<TlsOptions> | null;
  httpTls: Credential<KeyPair> | null;
  tokens: Credential<Tokens> | null;
}>;

/** Returns the role of a request's token. `nameOf` returns its name, or null if the token is unknown or has none. */
type Tokens = Authorize & { readonly nameOf: (request: OpsRequest) => string | null };

/** @throws {CliError} when an option is missing, or a file can't be read or is wrong. */
export async function loadCredentials(flags: ServeFlags, log: Log): Promise<Credentials> {
  const nodeFiles = { "--tls-ca": flags.tlsCa, "--tls-cert": flags.tlsCert, "--tls-key": flags.tlsKey };
  const httpFiles = { "--http-cert": flags.httpCert, "--http-key": flags.httpKey };
  return {
    secret: await Credential.load({ "--secret-file": flags.secretFile }, log, ([text = ""], previous?: string) => ({
      value: checkedSecret(text, previous),
      certificates: [],
    })),
    nodeTls: await Credential.load<TlsOptions>(nodeFiles, log, ([ca = "", cert = "", key = ""]) => {
      checkNodeTls({ ca, cert, key }, { clusterId: flags.clusterId, nodeId: flags.id });
      return { value: { ca, cert, key }, certificates: certificatesIn(cert + ca) };
    }),
    httpTls: await Credential.load(httpFiles, log, ([cert = "", key = ""]) => {
      const certificates = certificatesIn(cert);
      if (certificates[0] === undefined) throw new Error("cert is not a certificate in PEM");
      checkKeyOf(certificates[0], key);
      createSecureContext({ cert, key }); // throws for a key that OpenSSL finds too weak
      return { value: { cert, key }, certificates };
    }),
    tokens: await Credential.load({ "--tokens": flags.tokens }, log, ([text = ""]) => ({
      value: parseTokens(text),
      certificates: [],
    })),
  };
}

/** @throws {CliError} when `RXRAFT_SECRET` is set to something that can't be a secret. */
export function secretOfEnvironment({ RXRAFT_SECRET: text }: NodeJS.ProcessEnv): string | undefined {
  try {
    return text === undefined ? undefined : checkedSecret(text);
  } catch (error) {
    throw new CliError(`RXRAFT_SECRET: ${shortMessageOf(error)}`, EXIT.usage);
  }
}

/** At the start, the node judges a text that looks like something else, because only it knows whether it has data. */
function checkedSecret(text: string, previous = text): string {
  try {
    const { mistake } = parseSecrets(text);
    if (mistake !== null && parseSecrets(previous).mistake === null) throw new Error(mistake);
    return text;
  } catch (error) {
    throw new Error(`${shortMessageOf(error)}; use ${SECRET_RULE}`, { cause: error });
  }
}

interface Parsed<T> {
  readonly value: T;
  /** The node's own certificate, followed by any CA certificates. Empty for other files. */
  readonly certificates: readonly X509Certificate[];
}

/** Maps an option, such as `--tls-ca`, to the path of its file. */
type Files = Readonly<Record<string, string | undefined>>;

/**
 * A value that is loaded from files, and reloaded when they change. `refresh` detects changes by comparing contents. A
 * file watcher would miss the certificate renewals of Kubernetes and certbot, because these tools swap a symbolic link
 * instead of writing to the file.
 */
class Credential<T> {
  /** The error of the last `refresh`, kept to avoid logging the same error repeatedly. */
  #problem: string | null = null;
  #warnedAt = -Infinity;

  private constructor(
    private readonly files: Files,
    private readonly log: Log,
    private readonly parse: (texts: readonly string[], previous?: T) => Parsed<T>,
    private texts: readonly string[],
    private parsed: Parsed<T>,
  ) {}

  /** Resolves with null if none of the files is given. @throws {CliError} */
  static async load<T>(
    files: Files,
    log: Log,
    parse: (texts: readonly string[], previous?: T) => Parsed<T>,
  ): Promise<Credential<T> | null> {
    if (Object.values(files).every((path) => path === undefined)) return null;
    const paths = Object.fromEntries(Object.entries(files).map(([name, path]) => [name, path && pathOf(name, path)]));
    const texts = await readAll(paths);
    try {
      return new Credential(paths, log, parse, texts, parse(texts));
    } catch (error) {
      throw new CliError(`${optionsOf(files)}: ${shortMessageOf(error)}`, EXIT.usage);
    }
  }

  get value(): T {
    return this.parsed.value;
  }

  /**
   * Reloads the files. Keeps the old value if the new contents are invalid, for example when the certificate has been
   * renewed but its key is still the old one. Warns about expiring certificates once an hour. Never rejects.
   */
  async refresh(nowMs: number): Promise<void> {
    const options = optionsOf(this.files);
    try {
      const texts = await readAll(this.files, this.texts);
      if (texts.some((text, i) => text !== this.texts[i])) {
        this.#replace(texts, nowMs);
        this.log.info("reloaded", { options });
      }
      this.#problem = null;
    } catch (error) {
      const reason = shortMessageOf(error);
      if (reason !== this.#problem)
        this.log.error("can't reload; the previous content stays in use", { options, reason });
      this.#problem = reason;
    }
    if (nowMs - this.#warnedAt >= HOUR_MS) this.#warnOfExpiry(nowMs);
  }

  #replace(texts: readonly string[], nowMs: number): void {
    const parsed = this.parse(texts, this.value);
    const [own] = parsed.certificates;
    if (own !== undefined && (nowMs < Date.parse(own.validFrom) || nowMs > Date.parse(own.validTo)))
      throw new Error(`the new certificate is valid only from ${own.validFrom} to ${own.validTo}`);
    this.parsed = parsed;
    this.texts = texts;
    this.#warnedAt = -Infinity;
  }

  #warnOfExpiry(nowMs: number): void {
    for (const validity of this.parsed.certificates.map(validityOf)) {
      if (!needsRenewal(validity, nowMs)) continue;
      const { subject, expiryTime: endMs } = validity;
      const fields = { options: optionsOf(this.files), subject, validUntil: new Date(endMs).toISOString() };
      if (endMs > nowMs) this.log.warn("a certificate expires soon; replace its file", fields);
      else this.log.error("a certificate has expired; replace its file", fields);
      this.#warnedAt = nowMs;
    }
  }
}

/**
 * Reads all files. A pipe, as in `--tokens <(command)`, can be read only once, so a reload reuses the pipe's text from
 * `previous`, the result of the last read.
 * @throws {CliError}
 */
async function readAll(files: Files, previous: readonly string[] = []): Promise<string[]> {
  const texts: string[] = [];
  for (const [option, path] of Object.entries(files)) {
    if (path === undefined) throw new CliError(`${option} is missing; TLS needs ${optionsOf(files)}`, EXIT.usage);
    const kept = previous[texts.length];
    texts.push(kept === undefined || (await stat(path)).isFile() ? await readTextFile(option, path) : kept);
  }
  return texts;
}

function optionsOf(files: Files): string {
  return Object.keys(files)
    .join(", ")
    .replace(/, (?!.*,)/, " and ");
}

function certificatesIn(pem: string): X509Certificate[] {
  return certificateBlocksIn(pem).map((block) => new X509Certificate(block));
}

/**
 * Parses lines of the form `<role> <token> name=<name>  # comment`; the name is optional. Errors never quote a line, to
 * avoid leaking a token. Without `name=`, a second token on a line would pass for a name, and end up in the log.
 */
function parseTokens(text: string): Tokens {
  const names = new Map<string, string>();
  const tokens: Record<AccessRole, string[]> = { read: [], write: [], admin: [] };
  for (const [index, line] of text.split("\n").entries()) {
    const [name, token = "", ...rest] = line
      .replace(/(^|\s)#.*/, "")
      .trim()
      .split(/\s+/);
    if (name === "") continue;
    const role = ROLES.find((each) => each === name);
    const client = /^name=(\S{1,64})$/.exec(rest.join(" "))?.[1];
    if (role === undefined || (rest.length > 0 && client === undefined))
      throw new Error(
        `line ${index + 1} is wrong; write a role (${ROLES.join(", ")}), a space and a token, and optionally name=<up to 64 characters without spaces>`,
      );
    if (!TOKEN_PATTERN.test(token)) throw new Error(`the token in line ${index + 1} is wrong; use ${TOKEN_RULE}`);
    tokens[role].push(token);
    if (client !== undefined) names.set(hashOf(token), client);
  }
  const nameOf: Tokens["nameOf"] = (request) => names.get(tokenHashOf(request) ?? "") ?? null;
  return Object.assign(bearerTokens(tokens), { nameOf });
}
