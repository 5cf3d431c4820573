import type { X509Certificate } from "node:crypto";
import type { NodeId } from "../../../core/entry.js";
import type { EventBodies } from "../../../core/events.js";

const WARNING_MS = 30 * 24 * 3_600_000;

export type CertificateExpiry = EventBodies["CertificateExpiryChanged"];

/** The lifetime of a certificate, in ms since 1970. */
export interface Validity {
  readonly subject: string;
  readonly startTime: number;
  readonly expiryTime: number;
}

/** Null without certificates. */
export function expiryOf(validities: readonly Validity[], node: NodeId, wallTime: number): CertificateExpiry | null {
  const sorted = [...validities].sort((a, b) => a.expiryTime - b.expiryTime);
  if (sorted[0] === undefined) return null;
  const due = sorted.filter((each) => needsRenewal(each, wallTime)).map((each) => describe(each, wallTime));
  const warning = `on ${node}, ${due.join(", and ")}. An expired certificate opens no new connection, so replace it in the TLS options`;
  return { expiryTime: sorted[0].expiryTime, warning: due.length === 0 ? null : warning };
}

/** True in the last 30 days. A short-lived certificate is due later, when a quarter of its lifetime is left. */
export function needsRenewal({ startTime, expiryTime }: Validity, wallTime: number): boolean {
  return expiryTime - wallTime <= Math.min(WARNING_MS, (expiryTime - startTime) / 4);
}

function describe({ subject, expiryTime }: Validity, wallTime: number): string {
  return `the certificate "${subject}" ${expiryTime > wallTime ? "expires" : "has expired"} at ${new Date(expiryTime).toISOString()}`;
}

export function validityOf({ subject, subjectAltName = "", validFrom, validTo }: X509Certificate): Validity {
  // A certificate may have only alternative names.
  return { subject: subject || subjectAltName, startTime: Date.parse(validFrom), expiryTime: Date.parse(validTo) };
}
