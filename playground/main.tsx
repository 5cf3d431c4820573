import {
  animationFrames,
  concat,
  defer,
  distinctUntilChanged,
  exhaustMap,
  filter,
  fromEvent,
  map,
  pairwise,
  type Subscription,
} from "rxjs";
import { mountPage } from "../lib/ops/dashboard/page.js";
import { Player } from "./player.js";
import { Stage } from "./stage.js";

/**
 * Caps the elapsed time per animation frame. A hidden tab gets no frames, so without the cap the cluster's clock would
 * jump ahead when the tab is shown again.
 */
const MAX_FRAME_MS = 100;

runPlayground(document.getElementById("root") ?? document.body);

/**
 * Starts the playground at the "place" in the URL fragment. `#figure-8/3` means step 3 of the scripted story
 * `figure-8`. `#nodes/5` means five nodes without a story.
 */
function runPlayground(root: HTMLElement): void {
  let current: { readonly player: Player; readonly playing: Subscription } | undefined;
  const open = (place: string): void => {
    const focusedId = document.activeElement?.id ?? "";
    const player = new Player(place);
    if (current !== undefined) player.set({ speed: current.player.settings.speed });
    else player.set({ isStopped: matchMedia("(prefers-reduced-motion: reduce)").matches });
    if (current !== undefined) player.pipe.choose(current.player.pipe.kinds);
    current?.playing.unsubscribe();
    current = { player, playing: play(root, player, open) };
    document.getElementById(focusedId)?.focus();
  };
  fromEvent(window, "hashchange").subscribe(() => open(location.hash.slice(1)));
  open(location.hash.slice(1));
}

/** Shows the page, advances the cluster's virtual clock in each animation frame, and keeps the URL up to date. */
function play(root: HTMLElement, player: Player, open: (place: string) => void): Subscription {
  let isPageLive = true;
  const unmount = mountPage(root, player, {
    title: "rxraft playground",
    Stage: ({ timeMs, isLive }) => {
      isPageLive = isLive;
      return <Stage player={player} pastMs={isLive ? null : timeMs} open={open} />;
    },
  });
  const ticks = animationFrames().pipe(
    pairwise(),
    filter(() => isPageLive),
    exhaustMap(([before, now]) => player.tick(Math.min(now.elapsed - before.elapsed, MAX_FRAME_MS))),
  );
  const playing = concat(
    defer(() => player.start()),
    ticks,
  )
    .pipe(
      map(() => player.place),
      distinctUntilChanged(),
    )
    .subscribe({
      next: (place) => history.replaceState(null, "", `#${place}`),
      error: (error: unknown) => {
        const text = `The playground has stopped (${String(error)}). Choose a story or free play to start again.`;
        player.cluster.updates.next({ type: "problem", key: "playground", text });
      },
    });
  playing.add(unmount);
  return playing;
}
