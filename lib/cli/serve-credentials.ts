import type { X509Certificate } from "node:crypto";
import { existsSync } from "node:fs";
import { stat } from "node:fs/promises";
import { createSecureContext } from "node:tls";
import { decodeText } from "../base/text.js";
import type { KeyPair } from "./kv-service/http.js";
import { needsRenewal, validityOf } from "../node/transport/tcp/certificate-expiry.js";
import { parseSecrets, SECRET_RULE } from "../node/transport/tcp/secret.js";
import { certificatesIn, checkKeyOf, checkNodeTls, checkRenewal, type TlsOptions } from "../node/transport/tcp/tls.js";
import type { Log } from "./serve-log.js";
import { parseTokens, type Tokens, tokensLeftIn } from "./serve-tokens.js";
import type { ServeFlags } from "./serve.js";
import { CliError, EXIT, orUsageError, shortMessageOf } from "./terminal.js";
import { pathOf, readBytes, readTextFile } from "./text-file.js";

const HOUR_MS = 3_600_000;

/** The secret, certificates and tokens of `rxraft serve`. A field is null if its options are not given. */
export type Credentials = Readonly<{
  secret: Credential<string> | null;
  nodeTls: Credential<TlsOptions> | null;
  httpTls: Credential<KeyPair> | null;
  tokens: Credential<Tokens> | null;
}>;

/** @throws {CliError} when an option is missing, or a file can't be read or is wrong. */
export async function loadCredentials(flags: ServeFlags, log: Log): Promise<Credentials> {
  const nodeFiles = { "--tls-ca": flags.tlsCa, "--tls-cert": flags.tlsCert, "--tls-key": flags.tlsKey };
  const httpFiles = { "--http-cert": flags.httpCert, "--http-key": flags.httpKey };
  const identity = { clusterId: flags.clusterId, nodeId: flags.id };
  return {
    secret: await Credential.load({ "--secret-file": flags.secretFile }, log, {
      parse: ([text = ""]) => ({ value: checkedSecret(text), certificates: [] }),
    }),
    nodeTls: await Credential.load(nodeFiles, log, {
      parse(texts) {
        const value = tlsOptionsOf(texts);
        checkNodeTls(value, identity);
        return { value, certificates: [...certificatesIn("cert", value.cert), ...certificatesIn("ca", value.ca)] };
      },
      checkRenewal: (value) => checkRenewal(value, identity),
    }),
    httpTls: await Credential.load(httpFiles, log, {
      parse([cert = "", key = ""]) {
        const certificates = certificatesIn("cert", cert);
        checkKeyOf(certificates[0], key);
        createSecureContext({ cert, key }); // throws for a key that OpenSSL finds too weak
        return { value: { cert, key }, certificates };
      },
    }),
    tokens: await Credential.load({ "--tokens": flags.tokens }, log, {
      parse: ([text = ""]) => ({ value: parseTokens(text), certificates: [] }),
      keep: (tokens, text) => tokensLeftIn(text, tokens),
    }),
  };
}

export function tlsOptionsOf([ca = "", cert = "", key = ""]: readonly string[]): TlsOptions & { readonly ca: string } {
  return { ca, cert, key };
}

/** @throws {CliError} when `RXRAFT_SECRET` is set to something that can't be a secret. */
export function secretOfEnvironment({ RXRAFT_SECRET: text }: NodeJS.ProcessEnv): string | undefined {
  return text === undefined ? undefined : orUsageError(() => checkedSecret(text), "RXRAFT_SECRET: ");
}

function checkedSecret(text: string): string {
  try {
    parseSecrets(text);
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

/** How one kind of credential is read from the texts of its files. */
interface Kind<T> {
  /** @throws {Error} if the texts are wrong. */
  parse(texts: readonly string[]): Parsed<T>;
  /** Rejects if the value must not replace one that is in use. */
  checkRenewal?(value: T): Promise<void>;
  /** What stays of the value in use if the new text of its one file is wrong. Default: all of it. */
  keep?(value: T, text: string): T;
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
  /** What the files had at the last `refresh`, even if it was wrong. */
  newestTexts: readonly string[];

  private constructor(
    private readonly files: Files,
    private readonly log: Log,
    private readonly kind: Kind<T>,
    private texts: readonly string[],
    private parsed: Parsed<T>,
  ) {
    this.newestTexts = texts;
  }

  /** Resolves with null if none of the files is given. @throws {CliError} */
  static async load<T>(files: Files, log: Log, kind: Kind<T>): Promise<Credential<T> | null> {
    if (Object.values(files).every((path) => path === undefined)) return null;
    const paths = Object.fromEntries(Object.entries(files).map(([name, path]) => [name, path && pathOf(name, path)]));
    const texts = await readAll(paths);
    const parsed = orUsageError(() => kind.parse(texts), `${optionsOf(files)}: `);
    return new Credential(paths, log, kind, texts, parsed);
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
      const texts = (this.newestTexts = await readAll(this.files, this.newestTexts));
      if (texts.some((text, i) => text !== this.texts[i])) {
        await this.#replace(texts, nowMs);
        this.log.info("reloaded", { options });
      }
      this.#problem = null;
    } catch (error) {
      await this.#revoke();
      const reason = shortMessageOf(error);
      const outcome = this.kind.keep
        ? "new tokens don't work yet, and the old ones work unless they were deleted"
        : "the previous content stays in use";
      if (reason !== this.#problem) this.log.error(`can't reload; ${outcome}`, { options, reason });
      this.#problem = reason;
    }
    if (nowMs - this.#warnedAt >= HOUR_MS) this.#warnOfExpiry(nowMs);
  }

  async #replace(texts: readonly string[], nowMs: number): Promise<void> {
    const parsed = this.kind.parse(texts);
    const [own] = parsed.certificates;
    if (own !== undefined && (nowMs < Date.parse(own.validFrom) || nowMs > Date.parse(own.validTo)))
      throw new Error(`the new certificate is valid only from ${own.validFrom} to ${own.validTo}`);
    await this.kind.checkRenewal?.(parsed.value);
    this.parsed = parsed;
    this.texts = texts;
    this.#warnedAt = -Infinity;
  }

  /** Reads the file anew, because even one that is no longer valid text must revoke. */
  async #revoke(): Promise<void> {
    if (this.kind.keep === undefined) return;
    const [option = "", path = ""] = Object.entries(this.files)[0] ?? [];
    const decode = (bytes: Uint8Array): string => decodeText(bytes, { fatal: false });
    // `refresh` logs why a file can't be read. That may pass, as a lack of file descriptors does.
    const text = existsSync(path) ? await readBytes(option, path).then(decode, () => null) : "";
    if (text === null) return;
    this.parsed = { ...this.parsed, value: this.kind.keep(this.value, text) };
    this.texts = []; // the previous text, if it returns, must be loaded again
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
