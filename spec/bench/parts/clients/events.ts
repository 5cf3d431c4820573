import { fileURLToPath } from "node:url";
import type { Audience, LockEventsOrders } from "../../programs/lock-events.js";
import { type Stage, urlOf } from "../../stage.js";
import { type Contestant, inTurns, warmUp } from "../../turns.js";
import { kilobytesOfConnect } from "./bundle.js";

const CALLERS = 64;
/** What `connect` loads only for its events and metrics. */
const EVENT_MODULES = ["stream", "outbox", "own-metrics", "reporter", "remote-fold", "own-locks"];

/** In memory, where no disk hides the cost. The differences are a few percent, so the turns are short and many. */
export async function lockEvents(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const script = fileURLToPath(new URL("../../programs/lock-events.js", import.meta.url));
  const program = await stage.startNode<LockEventsOrders>(script, [urlOf(setting.build)]).ready();
  const [off, unheard, heard] = (["off", "unheard", "heard"] satisfies Audience[]).map((audience): Contestant => ({
    name: audience,
    load: (order) => program.ask("load", { ...order, audience }),
  })) as [Contestant, Contestant, Contestant];
  for (const each of [off, unheard, heard]) await warmUp(stage, each, 0.15, CALLERS);

  const order = { callers: CALLERS, seconds: setting.seconds, warmSeconds: 0, audience: "heard" } as const;
  const { eventsPerLock } = await program.ask("load", order);
  report.budget("the leader's events for a lock, in memory, 64 callers", [eventsPerLock], { atMost: [0.5] });

  const turns = { rounds: 20 * setting.rounds, seconds: setting.seconds / 10 };
  const results = await inTurns(stage, [off, unheard, heard], [{ callers: CALLERS }], turns);
  const slowdowns = [unheard, heard].flatMap((each) => results.ratios(each, off)).map((ratio) => 100 * (1 - ratio));
  report.budget("the same: % fewer locks for their events, unheard / heard", slowdowns, { atMost: [2, 10] });

  const without = await kilobytesOfConnect(
    setting.build,
    EVENT_MODULES.map((name) => `*/${name}.js`),
  );
  const kilobytes = (await kilobytesOfConnect(setting.build)) - without;
  report.budget("events and metrics in the bundle of `connect`, kB gzipped", [kilobytes], { atMost: [3] });
}
