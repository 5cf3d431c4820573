import { Subject } from "rxjs";
import { messageOf } from "../lib/base/errors.js";
import type { Action, Source } from "../lib/ops/dashboard/source.js";
import type { EventType } from "../lib/index.js";
import { Cluster, MAX_NODES, MIN_NODES } from "./cluster.js";
import { Pipe } from "./pipe.js";
import { type Step, STORIES, type Story } from "./stories.js";

/** A story counts as stuck if one step takes more virtual time than this. */
const MAX_STEP_MS = 10_000;
/** A story runs this much faster while the nodes are just waiting for an election timeout. */
const SILENCE_SPEED_UP = 3;
const WRITE_INTERVAL_MS = 300;
/** Without a story, the cluster first runs for this many virtual ms, so that logs and charts have something to show. */
const WARM_UP_MS = 890;

/** The progress of one story step. */
interface Progress {
  readonly step: Step;
  /** Counted from 1. */
  readonly number: number;
  readonly sinceMs: number;
  /**
   * A step is `running` until the condition `step.until` holds. It is then `ending` for `step.thenMs`, and `over` after
   * that.
   */
  phase: "running" | "ending" | "over";
}

/**
 * Drives one cluster, either through a scripted story or in free play, where the visitor is in control. The player has
 * no timer of its own: only `tick` moves the virtual clock. Subscribe to `updates` before calling `start()`.
 */
export class Player implements Source {
  readonly cluster: Cluster;
  readonly updates: Source["updates"];
  readonly pipe: Pipe;
  /** Emits when the UI needs to be redrawn. */
  readonly changes = new Subject<void>();
  /** Undefined in free play. */
  story: Story | undefined;
  /** The steps that have begun. */
  readonly progress: Progress[] = [];
  settings = { speed: 1 / 20, isStopped: false, keepsWriting: false };
  /** The text that the page shows about the latest call to the cluster, such as the result of a write. */
  answer = "";
  /** The error from the latest automatic write (see `keepsWriting`); empty if the write succeeded. */
  backgroundFailure = "";
  isReady = false;
  readonly #firstStep: number;
  /**
   * The visitor's actions, queued until the next `tick`. The actions use `cluster.run`, which must not be called while
   * an earlier call is still in progress.
   */
  #requests: (() => Promise<unknown>)[] = [];

  /**
   * @param place where to start: a story and a step, such as `figure-8/3`, or free play with a number of nodes, such as
   * `nodes/7`. An unknown story name gives free play with five nodes.
   */
  constructor(place: string) {
    const [name, digits = ""] = place.split("/");
    const number = (min: number, max: number, otherwise: number): number =>
      /^\d+$/.test(digits) ? Math.max(min, Math.min(max, Number(digits))) : otherwise;
    this.story = STORIES.find(({ id }) => id === name);
    this.#firstStep = number(1, this.story?.steps.length ?? 1, 1);
    this.cluster = new Cluster(this.story ?? { size: name === "nodes" ? number(MIN_NODES, MAX_NODES, 5) : 5 });
    this.updates = this.cluster.updates;
    this.pipe = new Pipe(this.cluster.events);
  }

  /** The current story and step (`figure-8/3`), or the size of the cluster in free play (`nodes/7`), for the URL. */
  get place(): string {
    if (this.story === undefined) return `nodes/${this.cluster.founders.length}`;
    return `${this.story.id}/${Math.max(this.#firstStep, this.progress.length)}`;
  }

  /** True between two steps of a story. The clock is paused until the visitor continues. */
  get isWaiting(): boolean {
    return this.story !== undefined && this.progress.at(-1)?.phase === "over";
  }

  /** Founds the cluster, and fast-forwards to the `place` given to the constructor. */
  async start(): Promise<void> {
    await this.cluster.start();
    this.#writeRegularly(1);
    if (this.story === undefined) {
      this.set({ keepsWriting: true });
      await this.cluster.run(WARM_UP_MS);
    }
    while (this.story !== undefined && this.progress.length < this.#firstStep) await this.#beginNextStep();
    this.isReady = true;
    this.changes.next();
  }

  /** Lets `realMs` pass at the chosen speed. Calls must not overlap. Rejects if a story is stuck. */
  async tick(realMs: number): Promise<void> {
    const requests = this.#requests.splice(0);
    for (const request of requests) await request();
    const isSilent = this.story && !this.cluster.leader && this.cluster.scene.flights.every(({ isLost }) => isLost);
    const speed = this.settings.speed * (isSilent ? SILENCE_SPEED_UP : 1);
    if (!this.settings.isStopped && !this.isWaiting) await this.#run(realMs * speed);
    else if (requests.length === 0) return;
    this.changes.next();
  }

  set(settings: Partial<Player["settings"]>): void {
    this.settings = { ...this.settings, ...settings };
    this.changes.next();
  }

  /** Adds a kind of event to the pipe, or removes it. This only observes the cluster, so a story goes on. */
  chooseKind(kind: EventType, isChosen: boolean): void {
    const others = this.pipe.kinds.filter((each) => each !== kind);
    this.pipe.choose(isChosen ? [...others, kind] : others);
    this.changes.next();
  }

  /** Finishes the story's step at once, and begins the next. After the last step, free play begins. */
  next(): void {
    this.set({ isStopped: false });
    this.#requests.push(() => this.#beginNextStep());
  }

  /** Pauses playback, then advances the clock to the next moment at which a node does something. */
  stepClock(): void {
    this.set({ isStopped: true });
    this.#requests.push(async () => {
      if (this.isWaiting) await this.#beginNextStep();
      const before = this.cluster.scene.nodes;
      await this.#run(MAX_STEP_MS, () => this.cluster.scene.nodes.some((node, place) => node !== before[place]));
    });
  }

  /** Lets the visitor change the cluster. This ends a story, because its narration might no longer be true. */
  intervene(act: Step["act"]): void {
    this.#requests.push(async () => {
      this.#leaveStory();
      await this.#act(act);
    });
  }

  now(): number {
    return this.cluster.clock.wallTime();
  }

  /** Performs a dashboard action. Resumes the clock, because the action can't finish while time is stopped. */
  perform(action: Action): Promise<string> {
    this.set({ isStopped: false });
    return new Promise((resolve) => this.intervene((cluster) => resolve(cluster.perform(action))));
  }

  async #beginNextStep(): Promise<void> {
    if (this.story === undefined) return;
    const number = this.progress.length + 1;
    if (number > 1 && !(await this.#run(MAX_STEP_MS))) throw new Error(`the story is stuck at ${this.place}`);
    const step = this.story.steps[number - 1];
    if (step === undefined) return this.#leaveStory();
    this.progress.push({ step, number, sinceMs: this.now(), phase: "running" });
    await this.#act(step.act);
  }

  #leaveStory(): void {
    this.story = undefined;
    this.cluster.loses = null;
  }

  async #act(act: Step["act"]): Promise<void> {
    this.answer = "";
    const call = act?.(this.cluster);
    if (call instanceof Promise) {
      this.answer = "The client waits for an answer…";
      void call.catch(describeFailure).then((answer) => (this.answer = answer));
    }
    await this.cluster.run(0);
    this.cluster.record();
  }

  /**
   * Runs the cluster, but not beyond the end of the story's step. Returns true if it stopped before `ms` had passed,
   * because the step ended or `until` returned true.
   */
  #run(ms: number, until = (): boolean => false): Promise<boolean> {
    const { cluster } = this;
    const progress = this.story && this.progress.at(-1);
    return cluster.run(ms, () => {
      if (progress?.phase === "running" && (progress.step.until?.(cluster) ?? true)) {
        progress.phase = "ending";
        cluster.clock.schedule(progress.step.thenMs ?? 0, () => (progress.phase = "over"));
      }
      return this.isWaiting || until();
    });
  }

  #writeRegularly(count: number): void {
    this.cluster.clock.schedule(WRITE_INTERVAL_MS, () => {
      const isDue = this.settings.keepsWriting && this.cluster.leader !== undefined;
      if (isDue) {
        this.cluster.write("n", String(count % 100)).then(
          () => (this.backgroundFailure = ""),
          (error: unknown) => (this.backgroundFailure = describeFailure(error)),
        );
      }
      this.#writeRegularly(isDue ? count + 1 : count);
    });
  }
}

function describeFailure(error: unknown): string {
  return `A client got an error: ${messageOf(error)}`;
}
