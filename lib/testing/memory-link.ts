import { Observable } from "rxjs";
import { Interruption } from "../base/call.js";
import type { CallSignal } from "../base/ports.js";
import { UnsentError } from "../remote/client/link-errors.js";
import { msgpackCodec } from "../base/codec/index.js";
import type { Answer, Call, Caller, Following, Identity, Link } from "../remote/member/protocol.js";
import type { Rights } from "../remote/member/rights.js";
import type { OpenStream, StoreService } from "../remote/member/service.js";
import { fromWire } from "../remote/member/wire-errors.js";
import { TransportError } from "../base/errors.js";

/** The network between a client and one member. */
export interface Wire {
  /** The member's service; null while the member is down. */
  service(): StoreService | null;
  /** False while everything vanishes, although the connections stay open. */
  isUp(): boolean;
}

/** A link inside one process. It encodes everything as HTTP would, so that client and member share no objects. */
export class MemoryLink implements Link {
  readonly #codec = msgpackCodec<unknown>();

  constructor(
    readonly name: string,
    private readonly wire: Wire,
    private readonly caller: Caller,
    private readonly rights: Rights,
    /** Those of a call with the option `token`. It throws to refuse the token. */
    private readonly rightsOfToken: (token: string) => Rights = () => rights,
  ) {}

  frames(following?: Following): Observable<Uint8Array | null> {
    return new Observable((subscriber) => {
      let stream: OpenStream | undefined;
      // A stream has no gaps, so once it has lost a frame, it stays silent.
      let isBroken = false;
      const carry = (deliver: () => void): void => {
        isBroken ||= !this.wire.isUp();
        if (!isBroken) queueMicrotask(deliver);
      };
      carry(() => {
        const service = this.wire.service();
        if (subscriber.closed || service === null) return subscriber.error(refused());
        try {
          stream = service.openStream(
            this.caller,
            this.rights,
            {
              write(frame, onWritten) {
                carry(() => subscriber.next(frame.slice()));
                queueMicrotask(onWritten);
              },
              end: () => carry(() => subscriber.error(new TransportError("the stream has ended"))),
            },
            following,
          );
        } catch (error) {
          subscriber.error(fromWire(service.failure(error)));
        }
      });
      return () => stream?.end();
    });
  }

  call(call: Call, signal: CallSignal, _onLife?: () => void, identity?: Identity): Promise<Answer> {
    return new Promise((resolve, reject) => {
      if (!this.wire.isUp()) return;
      const service = this.wire.service();
      if (service === null) return reject(refused());
      const token = identity?.headers["Authorization"]?.slice("Bearer ".length);
      const rights = token === undefined ? this.rights : this.rightsOfToken(token);
      const gone = new Interruption();
      signal.addEventListener("abort", () => gone.abort(signal.reason));
      void service.answer(this.#copy(call), this.caller, rights, gone).then((answer) => {
        if (this.wire.isUp()) resolve(this.#copy(answer));
      });
    });
  }

  #copy<T>(value: T): T {
    return this.#codec.decode(this.#codec.encode(value)) as T;
  }
}

function refused(): UnsentError {
  return new UnsentError("the member is stopped");
}
