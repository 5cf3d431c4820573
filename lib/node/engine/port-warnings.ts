/** Reports what is wrong with the Raft port. */
import { skipWhile, type Subscription } from "rxjs";
import type { Transport } from "../../base/ports.js";
import type { RaftCore } from "../../core/raft.js";
import type { ProblemList } from "./problem-list.js";
import type { TurnLoop } from "./turn-loop.js";

export function watchExposure(
  transport: Transport,
  core: RaftCore,
  loop: TurnLoop,
  error: (cause: unknown) => void,
): Subscription | undefined {
  const changes = transport.exposure?.pipe(skipWhile((address) => address === null));
  const next = (exposedAddress: string | null): void =>
    loop.report({ type: "ExposureChanged", term: core.term, exposedAddress });
  return changes?.subscribe({ next, error });
}

export function watchCertificates(transport: Transport, core: RaftCore, loop: TurnLoop): Subscription | undefined {
  return transport.certificateExpiryChanges?.subscribe(({ expiryTime, warning }) =>
    loop.report({ type: "CertificateExpiryChanged", term: core.term, expiryTime, warning }),
  );
}

export function watchRenewals(transport: Transport, problems: ProblemList): Subscription | undefined {
  return transport.renewalRefusals?.subscribe((reason) => problems.replace(reason === null ? [] : [{ reason }]));
}
