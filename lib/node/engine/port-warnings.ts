/** What is wrong with the Raft port is an event, and also a process warning, because a program may not log its events. */
import { skipWhile, type Subscription } from "rxjs";
import type { Transport } from "../../base/ports.js";
import { warn } from "../../base/warning.js";
import type { RaftCore } from "../../core/raft.js";
import { describeExposure } from "../../events/text.js";
import type { ProblemList } from "./problem-list.js";
import type { TurnLoop } from "./turn-loop.js";

/** Reports each change, and warns the first time that the port is open. */
export function watchExposure(
  transport: Transport,
  core: RaftCore,
  loop: TurnLoop,
  error: (cause: unknown) => void,
): Subscription | undefined {
  let hasWarned = false;
  const changes = transport.exposure?.pipe(skipWhile((address) => address === null));
  const next = (exposedAddress: string | null): void => {
    loop.report({ type: "ExposureChanged", term: core.term, exposedAddress });
    if (hasWarned || exposedAddress === null) return;
    hasWarned = true;
    warn("RXRAFT_PORT_EXPOSED", describeExposure(core.id, exposedAddress));
  };
  return changes?.subscribe({ next, error });
}

export function watchCertificates(transport: Transport, core: RaftCore, loop: TurnLoop): Subscription | undefined {
  return transport.certificateExpiryChanges?.subscribe(({ expiryTime, warning }) => {
    loop.report({ type: "CertificateExpiryChanged", term: core.term, expiryTime, warning });
    if (warning !== null) warn("RXRAFT_CERTIFICATE_EXPIRES", warning);
  });
}

export function watchRenewals(transport: Transport, problems: ProblemList): Subscription | undefined {
  return transport.renewalRefusals?.subscribe((reason) => problems.replace(reason === null ? [] : [{ reason }]));
}
