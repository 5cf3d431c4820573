import { generateKeyPairSync, randomBytes, sign, type KeyObject } from "node:crypto";

/** TLS options for a node or for `node:tls`, in PEM. */
export interface TlsCredentials {
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
}

/** The names and the validity of a certificate. */
export interface CertificateSubject {
  readonly name: string;
  /** Subject alternative names: URIs, and host names. */
  readonly uris?: readonly string[];
  readonly hosts?: readonly string[];
  readonly isAuthority?: boolean;
  /** The one purpose in its extended key usage. Default: any. */
  readonly onlyAs?: "server" | "client";
  readonly validFrom?: Date;
  readonly validUntil?: Date;
}

/**
 * An authority that signs certificates. It exists only in memory. Node.js can read X.509 certificates but not create
 * them, so this class encodes their DER itself (RFC 5280). The keys are Ed25519 keys (RFC 8410).
 */
export class Authority {
  readonly #keys = generateKeyPairSync("ed25519");
  readonly pem: string;

  constructor(readonly name: string) {
    this.pem = this.#certificate({ name, isAuthority: true }, this.#keys.publicKey);
  }

  /** Returns TLS options for a node: a new key, and a certificate that names the node. */
  node(clusterId: string, ...nodeIds: readonly string[]): TlsCredentials {
    return this.issue({ name: nodeIds[0] ?? "", uris: nodeIds.map((id) => `rxraft://${clusterId}/${id}`) });
  }

  issue(subject: CertificateSubject): TlsCredentials {
    const { publicKey, privateKey } = generateKeyPairSync("ed25519");
    return {
      ca: this.pem,
      cert: this.#certificate(subject, publicKey),
      key: privateKey.export({ type: "pkcs8", format: "pem" }),
    };
  }

  #certificate(subject: CertificateSubject, publicKey: KeyObject): string {
    const { validFrom = new Date(Date.now() - 3_600_000), validUntil = new Date(Date.now() + 3_600_000) } = subject;
    const signed = sequence(
      tagged(0xa0, integer(Buffer.of(2))), // version 3
      integer(Buffer.concat([Buffer.of(1), randomBytes(15)])),
      ED25519,
      nameOf(this.name),
      sequence(time(validFrom), time(validUntil)),
      nameOf(subject.name),
      publicKey.export({ type: "spki", format: "der" }),
      tagged(0xa3, sequence(...extensions(subject))),
    );
    const der = sequence(signed, ED25519, bits(sign(null, signed, this.#keys.privateKey)));
    return `-----BEGIN CERTIFICATE-----\n${(der.toString("base64").match(/.{1,64}/g) ?? []).join("\n")}\n-----END CERTIFICATE-----\n`;
  }
}

function extensions({ uris = [], hosts = [], isAuthority = false, onlyAs }: CertificateSubject): Buffer[] {
  const basic = sequence(oid(0x55, 0x1d, 0x13), TRUE, tagged(0x04, isAuthority ? sequence(TRUE) : sequence()));
  const names = [
    ...uris.map((uri) => tagged(0x86, Buffer.from(uri))),
    ...hosts.map((host) => tagged(0x82, Buffer.from(host))),
  ];
  const purpose = oid(0x2b, 6, 1, 5, 5, 7, 3, onlyAs === "server" ? 1 : 2);
  const usage = onlyAs === undefined ? [] : [sequence(oid(0x55, 0x1d, 0x25), tagged(0x04, sequence(purpose)))];
  return names.length === 0
    ? [basic]
    : [basic, ...usage, sequence(oid(0x55, 0x1d, 0x11), tagged(0x04, sequence(...names)))];
}

function tagged(tag: number, ...contents: readonly Buffer[]): Buffer {
  const body = Buffer.concat(contents);
  const length =
    body.length < 0x80
      ? [body.length]
      : body.length < 0x100
        ? [0x81, body.length]
        : [0x82, body.length >> 8, body.length & 0xff];
  return Buffer.concat([Buffer.of(tag, ...length), body]);
}

const sequence = (...contents: readonly Buffer[]): Buffer => tagged(0x30, ...contents);
const integer = (bytes: Buffer): Buffer => tagged(0x02, bytes);
const oid = (...bytes: readonly number[]): Buffer => tagged(0x06, Buffer.from(bytes));
const bits = (bytes: Buffer): Buffer => tagged(0x03, Buffer.of(0), bytes);
const time = (at: Date): Buffer => tagged(0x18, Buffer.from(at.toISOString().replaceAll(/[-:T]|\.\d+/g, ""))); // GeneralizedTime
const nameOf = (common: string): Buffer =>
  sequence(tagged(0x31, sequence(oid(0x55, 0x04, 0x03), tagged(0x0c, Buffer.from(common)))));

const TRUE = tagged(0x01, Buffer.of(0xff));
const ED25519 = sequence(oid(0x2b, 0x65, 0x70));
