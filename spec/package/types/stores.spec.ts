import { expectTypeOf } from "expect-type";
import type { RemoteStore, StoreOf } from "../../../lib/remote/client/index.js";
import type { RaftMetrics, RaftNode, ReplicatedStore } from "../../../lib/index.js";
import { type Grant, type OpsRequest, storeHandler, type StoreLimits } from "../../../lib/ops/http/index.js";

interface State {
  readonly names: string[];
  readonly count: number;
}
type Member = ReplicatedStore<State, string>;
type Seen<Serve extends (member: Member) => object> =
  StoreOf<ReturnType<Serve>> extends { readonly state: { readonly value: infer View } } ? View : never;

// The compiler is the test.
describe("the state of a handler's clients", () => {
  it("is the union of views of different shapes", () => {
    const _serve = (member: Member) =>
      storeHandler(member, {
        async authorize({ url }) {
          if (await Promise.resolve(url === "/")) return null;
          if (url === "/blind") return { user: "eve", allow: (action) => action.length > 0 };
          return url === "/staff"
            ? { user: "ann", view: ({ names }) => names }
            : { user: "bob", view: ({ count }) => count };
        },
      });
    expectTypeOf<Seen<typeof _serve>>().toEqualTypeOf<string[] | number>();
  });

  it("is the whole state for a role, and for a grant that names no view", () => {
    const _role = (member: Member) => storeHandler(member, { authorize: () => "read" });
    const _grant = (member: Member) =>
      storeHandler(member, { authorize: (): Grant<State, string> => ({ user: "ann" }) });
    expectTypeOf<Seen<typeof _role>>().toEqualTypeOf<State>();
    expectTypeOf<Seen<typeof _grant>>().toEqualTypeOf<State>();
  });

  it("may be a type argument", () => {
    const _serve = (member: Member) =>
      storeHandler<State, string, OpsRequest, number>(member, { authorize: () => null });
    expectTypeOf<Seen<typeof _serve>>().toEqualTypeOf<number>();
  });
});

test("a member fits where a remote store does, and its metrics are still those of a node", () => {
  expectTypeOf<Member>().toExtend<RemoteStore<State, string>>();
  expectTypeOf<RemoteStore["metrics"]["value"]["application"]["locksHeld"]>().toBeNumber();
  expectTypeOf<RemoteStore["metrics"]>().not.toExtend<Member["metrics"]>();
  expectTypeOf<RaftNode<string, number>["metrics"]>().toExtend<Member["metrics"]>();
  expectTypeOf<RaftMetrics>().toExtend<Member["metrics"]["value"]>();
});

test("StoreLimits needs no limit that was added later", () => {
  type Streams = "maxViewBytes" | "maxStreams" | "maxStreamsPerUser" | "maxUnreadBytes";
  expectTypeOf<Record<Streams | "maxBodyBytes" | "maxInFlight" | "maxBufferedBytes", number>>().toExtend<StoreLimits>();
});
