/** The page with a scripted source. The URL's fragment chooses the script: none, `#locked` or `#load`. */
import { interval, Subject } from "rxjs";
import { mountPage } from "../../../lib/ops/dashboard/page.js";
import type { Update } from "../../../lib/ops/dashboard/source.js";
import { ScriptedCluster } from "./scripted-cluster.js";

const EVENTS_PER_MS = 10;
const hasLoad = location.hash === "#load";
const cluster = new ScriptedCluster(hasLoad ? Date.now() - 1000 : undefined);
const updates = new Subject<Update>();

mountPage(document.getElementById("root") ?? document.body, {
  updates,
  now: () => cluster.timeMs,
  perform: (action) => {
    if (action.type !== "signIn") return Promise.reject(new Error(`refused to ${action.type} ${action.node}`));
    if (action.token !== "secret") return Promise.reject(new Error("wrong token"));
    updates.next({ type: "access", role: "admin" });
    return Promise.resolve("Signed in.");
  },
});
updates.next({ type: "access", role: location.hash === "#locked" ? "none" : "admin" });

if (hasLoad) {
  interval(20).subscribe(() => {
    for (const nowMs = Date.now(); cluster.timeMs < nowMs; cluster.timeMs += 15 / EVENTS_PER_MS) cluster.write();
    publish();
  });
} else {
  for (let i = 0; i < 100; i++) cluster.write();
  cluster.failOver().timeMs += 5000;
  publish();
}

/** The events pass through JSON, as they do on their way from a real node. */
function publish(): void {
  for (const event of cluster.events.splice(0))
    updates.next({ type: "items", node: event.nodeId, items: [JSON.parse(JSON.stringify(event)) as typeof event] });
}
