import type { JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { type Cluster, MAX_NODES, MIN_NODES } from "./cluster.js";
import { Logs } from "./logs.js";
import { PipeView } from "./pipe-view.js";
import type { Player } from "./player.js";
import { Ring, RingLegend } from "./ring.js";
import { describeScene, linkName, linkState, type NodeView, pairsOf, type Scene } from "./scene.js";
import { STORIES } from "./stories.js";
import "./stage.css";

interface Props {
  readonly player: Player;
  /** The moment in the past that is selected on the dashboard's slider; null while the page is live. */
  readonly pastMs: number | null;
  /**
   * Restarts the playground at `place`, such as `figure-8/3` for step 3 of the story `figure-8`. The focused element
   * keeps focus if it has an `id`.
   */
  readonly open: (place: string) => void;
}

/** The playground's panel: the story's text, the nodes drawn in a ring, an RxJS pipe, the logs and the controls. */
export function Stage(props: Props): JSX.Element {
  const { player, pastMs } = props;
  const [, setFrame] = useState(0);
  useLayoutEffect(() => {
    const subscription = player.changes.subscribe(() => setFrame((frame) => frame + 1));
    return () => subscription.unsubscribe();
  }, [player]);

  const isPast = pastMs !== null;
  const present = player.cluster.scene;
  const scene = isPast ? player.cluster.history.at(pastMs) : present;
  // If the history has no scene for this time, render the present scene invisibly. Without any scene, the panel would
  // collapse, and the slider would jump away from the pointer.
  const drawn = scene ?? present;
  return (
    <section
      class="panel stage"
      aria-label="Playground"
      data-place={player.place}
      data-story={player.story !== undefined}
      data-waiting={player.isWaiting}
    >
      <div class="stage-bar">
        <Chapters {...props} />
        <ClockControls {...props} />
      </div>
      <Narration {...props} scene={scene} />
      <fieldset class="stage-scene" disabled={isPast} data-hidden={scene === undefined || !player.isReady}>
        <div class="stage-ring">
          <Ring
            scene={drawn}
            timeMs={pastMs ?? present.timeMs}
            onNode={(node) => player.intervene((cluster) => killOrRestart(cluster, node))}
            onLink={(a, b, state) => player.intervene((cluster) => cluster.setLinks(a, state, [b]))}
          />
          <RingLegend />
        </div>
        <div class="stage-side">
          <Logs nodes={drawn.nodes} controlsOf={(node) => <NodeControls player={player} scene={drawn} node={node} />} />
          <div class="stage-bar stage-tools">
            <WriteForm player={player} />
            <LinkControls player={player} scene={drawn} />
          </div>
          <p class="stage-answer" role="status">
            {isPast ? "" : player.answer || player.backgroundFailure}
          </p>
        </div>
        <PipeView player={player} pastMs={pastMs} />
      </fieldset>
    </section>
  );
}

function Chapters({ player, open }: Props): JSX.Element {
  return (
    <nav class="row stage-chapters" aria-label="Stories">
      {[{ id: "nodes", title: "Free play" }, ...STORIES].map(({ id, title }) => (
        <button key={id} id={`open-${id}`} aria-current={id === (player.story?.id ?? "nodes")} onClick={() => open(id)}>
          {title}
        </button>
      ))}
    </nav>
  );
}

function ClockControls({ player, pastMs }: Props): JSX.Element {
  const { speed, isStopped } = player.settings;
  return (
    <fieldset class="row" aria-label="Clock" disabled={pastMs !== null}>
      <button aria-pressed={isStopped} onClick={() => player.set({ isStopped: !isStopped })}>
        Stop clock
      </button>
      <button title="Move the clock to the next thing that a node does" onClick={() => player.stepClock()}>
        Tick
      </button>
      <select
        aria-label="Speed"
        value={String(Math.round(1 / speed))}
        onChange={({ currentTarget }) => player.set({ speed: 1 / Number(currentTarget.value) })}
      >
        {[100, 50, 20, 5, 1].map((divisor) => (
          <option key={divisor} value={String(divisor)}>
            {divisor === 1 ? "real time" : `${divisor}× slower`}
          </option>
        ))}
      </select>
    </fieldset>
  );
}

function Narration({ player, pastMs, open, scene }: Props & { scene: Scene | undefined }): JSX.Element {
  const { story } = player;
  const isPast = pastMs !== null;
  const progress = story && player.progress.findLast(({ sinceMs }) => sinceMs <= (pastMs ?? Infinity));
  const number = progress?.number ?? 1;
  const heading = story
    ? `${story.title} · step ${number} of ${story.steps.length}`
    : "Real Raft nodes, running in this tab. Click a node to kill it, or a link to cut it.";
  const text = scene ? (progress?.step.text ?? describeScene(scene)) : "The stage has no picture of this moment.";
  return (
    <div class="stage-narration">
      <p aria-live="polite">
        <small>{isPast ? "This is the past. The clock waits until you press Live." : heading}</small>
        <span>{player.isReady ? text : "The nodes are starting…"}</span>
      </p>
      <fieldset class="row" disabled={isPast}>
        {story ? (
          <>
            <button id="step-back" onClick={() => open(`${story.id}/${number - 1}`)}>
              {number === 1 ? "Replay" : "Back"}
            </button>
            <button class={player.isWaiting ? "primary" : ""} onClick={() => player.next()}>
              {number < story.steps.length ? "Next step" : "Play on"}
            </button>
          </>
        ) : (
          <select
            id="cluster-size"
            aria-label="Size of a new cluster"
            value={String(player.cluster.founders.length)}
            onChange={({ currentTarget }) => open(`nodes/${currentTarget.value}`)}
          >
            {Array.from({ length: MAX_NODES - MIN_NODES + 1 }, (_, place) => MIN_NODES + place).map((size) => (
              <option key={size} value={String(size)}>
                Start with {size} nodes
              </option>
            ))}
          </select>
        )}
      </fieldset>
    </div>
  );
}

function NodeControls({ player, scene, node }: { player: Player; scene: Scene; node: NodeView }): JSX.Element {
  const { id, role, isDiskSlow } = node;
  const isCutOff = scene.nodes.every((peer) => peer.id === id || linkState(scene, id, peer.id) === "cut");
  const verb = role === "down" ? "Restart" : "Kill";
  return (
    <div class="logs-controls">
      <button aria-label={`${verb} ${id}`} onClick={() => player.intervene((cluster) => killOrRestart(cluster, node))}>
        {verb}
      </button>
      <button
        aria-label={`Cut off ${id}`}
        aria-pressed={isCutOff}
        onClick={() => player.intervene((cluster) => cluster.setLinks(id, isCutOff ? "fast" : "cut"))}
      >
        Cut off
      </button>
      <button
        aria-label={`Slow disk of ${id}`}
        aria-pressed={isDiskSlow}
        onClick={() => player.intervene((cluster) => cluster.server(id).setDiskSlow(!isDiskSlow))}
      >
        Slow disk
      </button>
    </div>
  );
}

function killOrRestart(cluster: Cluster, { id, role }: NodeView): void {
  if (role === "down") cluster.server(id).restart();
  else cluster.server(id).kill();
}

function WriteForm({ player }: { player: Player }): JSX.Element {
  const [key, setKey] = useState("x");
  const [value, setValue] = useState("1");
  const submit = (event: Event): void => {
    event.preventDefault();
    player.intervene((cluster) => cluster.write(key, value));
    if (/^\d+$/.test(value)) setValue(String(Number(value) + 1));
  };
  const setKeepsWriting = (keepsWriting: boolean): void => player.intervene(() => player.set({ keepsWriting }));
  return (
    <form class="row" onSubmit={submit}>
      <input
        aria-label="Key"
        required
        maxLength={12}
        value={key}
        onInput={({ currentTarget }) => setKey(currentTarget.value)}
      />
      =
      <input
        aria-label="Value"
        maxLength={12}
        value={value}
        onInput={({ currentTarget }) => setValue(currentTarget.value)}
      />
      <button>Write</button>
      <button
        type="button"
        aria-pressed={player.settings.keepsWriting}
        onClick={() => setKeepsWriting(!player.settings.keepsWriting)}
      >
        Keep writing
      </button>
    </form>
  );
}

function LinkControls({ player, scene }: { player: Player; scene: Scene }): JSX.Element {
  const [chosen, choose] = useState("");
  const pairs = pairsOf(scene);
  const [a, b] = pairs.find((pair) => linkName(...pair) === chosen) ?? pairs[0] ?? ["", ""];
  const toggle = (state: "cut" | "slow", text: string): JSX.Element => {
    const isOn = linkState(scene, a, b) === state;
    return (
      <button
        aria-pressed={isOn}
        onClick={() => player.intervene((cluster) => cluster.setLinks(a, isOn ? "fast" : state, [b]))}
      >
        {text}
      </button>
    );
  };
  return (
    <div class="row" role="group" aria-label="Network">
      <select aria-label="Link" value={linkName(a, b)} onChange={({ currentTarget }) => choose(currentTarget.value)}>
        {pairs
          .map((pair) => linkName(...pair))
          .map((name) => (
            <option key={name} value={name}>
              Link {name}
            </option>
          ))}
      </select>
      {toggle("cut", "Cut")}
      {toggle("slow", "Delay")}
      <button
        title="Restart all nodes, and repair all links and disks"
        onClick={() => player.intervene((cluster) => cluster.repair())}
      >
        Repair all
      </button>
    </div>
  );
}
