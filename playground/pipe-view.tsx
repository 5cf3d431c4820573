import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import { EVENT_TYPES } from "../lib/events/text.js";
import type { EventType } from "../lib/index.js";
import type { Line } from "./pipe.js";
import type { Player } from "./player.js";

/** The kinds that explain most of what the ring shows. The others are one click further away. */
const MAIN_KINDS: readonly EventType[] = [
  "NewLeader",
  "ElectionStarted",
  "VoteGranted",
  "RoleChanged",
  "LogTruncated",
  "ProposalsCommitted",
];
const OTHER_KINDS = EVENT_TYPES.filter((kind) => !MAIN_KINDS.includes(kind)).sort();

interface Props {
  readonly player: Player;
  /** Lines that were emitted after this time are left out. Null while the page is live. */
  readonly pastMs: number | null;
}

/** The pipe's code, the choice of kinds, and what the pipe has emitted. */
export function PipeView({ player, pastMs }: Props): JSX.Element {
  const { kinds, newest, code } = player.pipe;
  // The stage is drawn in every animation frame, but these parts rarely change.
  const choice = useMemo(() => <Choice player={player} />, [player, kinds]);
  const output = useMemo(
    () => <Output lines={player.pipe.linesAt(pastMs ?? Infinity)} />,
    [player, kinds, newest, pastMs],
  );
  return (
    <section class="pipe" aria-label="RxJS pipe">
      <div class="pipe-source">
        <h2>
          RxJS pipe <span class="muted">live, newest event first</span>
        </h2>
        {choice}
        <Code text={code} />
      </div>
      {output}
    </section>
  );
}

function Code({ text }: { text: string }): JSX.Element {
  return (
    <pre class="pipe-code" tabIndex={0} role="group" aria-label="Code of the pipe">
      {text.split("\n").map((line, place) => (
        <code key={place}>{line.split(/("\w+"|\/\/.*|\b(?:ofType|map)(?=\())/).map(highlighted)}</code>
      ))}
    </pre>
  );
}

function highlighted(token: string): JSX.Element | string {
  if (token.startsWith('"')) return <span class="pipe-kind">{token}</span>;
  if (token.startsWith("//")) return <span class="muted">{token}</span>;
  return token === "ofType" || token === "map" ? <b>{token}</b> : token;
}

function Choice({ player }: { player: Player }): JSX.Element {
  const { kinds } = player.pipe;
  const checkbox = (kind: EventType): JSX.Element => (
    <label key={kind}>
      <input
        type="checkbox"
        checked={kinds.includes(kind)}
        onChange={({ currentTarget }) => player.chooseKind(kind, currentTarget.checked)}
      />
      {kind}
    </label>
  );
  return (
    <div role="group" aria-label="Kinds of event">
      <div class="pipe-kinds">{MAIN_KINDS.map(checkbox)}</div>
      <details>
        <summary class="muted">{OTHER_KINDS.length} more kinds</summary>
        <div class="pipe-kinds">{OTHER_KINDS.map(checkbox)}</div>
      </details>
    </div>
  );
}

/** Not a live region: a screen reader could not keep up, and the narration already says what happens. */
function Output({ lines }: { lines: readonly Line[] }): JSX.Element {
  return (
    <div class="pipe-output" tabIndex={0} role="group" aria-label="Output of the pipe, newest first">
      {lines.length === 0 && <p class="muted">Nothing yet. Kill the leader, write a key, or choose more kinds.</p>}
      <ol>
        {lines.map(({ runId, seq, nodeId, type, text }) => (
          <li key={`${runId}:${seq}`}>
            <code>
              <b>{nodeId}</b> <span class="muted">#{seq}</span> <span class="pipe-kind">{type}</span>
            </code>{" "}
            {text}
          </li>
        ))}
      </ol>
    </div>
  );
}
