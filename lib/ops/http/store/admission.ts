import { USER_SHARE } from "../../../remote/member/backlog.js";
import { AdmissionControl } from "../limits.js";
import type { StoreLimits } from "./routes.js";

/** A request counts for at most this part of a limit. So the largest one finds room beside a few small ones. */
const REQUEST_SHARE = 3 / 4;

/** Limits the requests in progress and their memory, in all and for each user. */
export class StoreAdmission {
  private readonly all: AdmissionControl;
  /** Only the users that have requests in progress. */
  private readonly users = new Map<string, { readonly admission: AdmissionControl; requests: number }>();

  constructor(private readonly limits: StoreLimits) {
    this.all = new AdmissionControl(limits.maxInFlight, limits.maxBufferedBytes);
  }

  /** Like `AdmissionControl.admit`. The user "" has no share of its own. */
  async admit<T>(user: string, bytes: number, handle: (growTo: (bytes: number) => void) => Promise<T>): Promise<T> {
    const { maxBodyBytes, maxInFlight, maxBufferedBytes } = this.limits;
    const ownBytes = Math.max(maxBodyBytes, USER_SHARE * maxBufferedBytes);
    const admitToAll = (growOwn?: (bytes: number) => void): Promise<T> =>
      this.all.admit(0, (growAll) => {
        const growTo = (needed: number): void => {
          growOwn?.(Math.min(needed, REQUEST_SHARE * ownBytes));
          growAll(Math.min(needed, REQUEST_SHARE * maxBufferedBytes));
        };
        growTo(bytes);
        return handle(growTo);
      });
    if (user === "") return admitToAll();
    const share = this.users.get(user) ?? {
      admission: new AdmissionControl(Math.ceil(USER_SHARE * maxInFlight), ownBytes),
      requests: 0,
    };
    this.users.set(user, share);
    share.requests += 1;
    try {
      return await share.admission.admit(0, admitToAll);
    } finally {
      if (--share.requests === 0) this.users.delete(user);
    }
  }
}
