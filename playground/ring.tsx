import type { JSX } from "preact";
import type { NodeId, PeerMessage } from "../lib/index.js";
import { type Flight, linkName, type LinkState, linkState, type NodeView, pairsOf, type Scene } from "./scene.js";
import { MAX_TIMEOUT_MS } from "./server.js";

interface RingProps {
  readonly scene: Scene;
  readonly timeMs: number;
  readonly onNode: (node: NodeView) => void;
  readonly onLink: (a: NodeId, b: NodeId, state: LinkState) => void;
}

interface Point {
  readonly x: number;
  readonly y: number;
}

const RING_RADIUS = 150;
const NODE_RADIUS = 35;
/** Messages start and end this far from a node's centre, hidden behind the node's circle. */
const HIDDEN_RADIUS = 24;
const AFTER_CLICK = { fast: "cut", cut: "slow", slow: "fast" } as const;

/** Draws the nodes, links and messages in flight. Every click action is also available as a button in `Stage`. */
export function Ring({ scene, timeMs, onNode, onLink }: RingProps): JSX.Element {
  const { nodes, flights } = scene;
  // An odd number of nodes leaves a gap at the bottom of the ring. Shift the ring down to centre it vertically.
  const shift = nodes.length % 2 === 0 ? 0 : (RING_RADIUS * (1 - Math.cos(Math.PI / nodes.length))) / 2;
  const pointOf = (id: NodeId): Point => {
    const angle = (2 * Math.PI * nodes.findIndex((node) => node.id === id)) / nodes.length;
    return { x: RING_RADIUS * Math.sin(angle), y: shift - RING_RADIUS * Math.cos(angle) };
  };
  const isShown = (id: NodeId): boolean => nodes.some((node) => node.id === id);
  return (
    <svg
      class="ring"
      viewBox="-200 -200 400 400"
      role="img"
      aria-label={nodes.map((node) => `${node.id}: ${roleName(node)}`).join(", ")}
    >
      {pairsOf(scene).map(([a, b]) => {
        const [from, to, state] = [pointOf(a), pointOf(b), linkState(scene, a, b)];
        const path = `M${from.x} ${from.y}L${to.x} ${to.y}`;
        return (
          <g key={linkName(a, b)} class="ring-link" data-state={state} onClick={() => onLink(a, b, AFTER_CLICK[state])}>
            <title>{`The link ${linkName(a, b)} is ${state}. Click to make it ${AFTER_CLICK[state]}.`}</title>
            <path d={path} class="ring-target" />
            <path d={path} />
            {state !== "fast" && (
              <text x={(from.x + to.x) / 2} y={(from.y + to.y) / 2 + 4}>
                {state}
              </text>
            )}
          </g>
        );
      })}
      <g>
        {flights
          .filter(({ from, to }) => isShown(from) && isShown(to))
          .map((flight) => (
            <Message
              flight={flight}
              from={pointOf(flight.from)}
              to={pointOf(flight.to)}
              timeMs={timeMs}
              isLost={flight.isLost || linkState(scene, flight.from, flight.to) === "cut"}
            />
          ))}
      </g>
      {nodes.map((node) => (
        <RingNode
          key={node.id}
          node={node}
          vote={openVoteOf(node, scene)}
          at={pointOf(node.id)}
          timeMs={timeMs}
          onClick={() => onNode(node)}
        />
      ))}
    </svg>
  );
}

export function roleName({ role, log, compacted }: NodeView): string {
  if (role !== "down" && log.length + compacted === 0) return "new";
  return role === "preCandidate" ? "pre-vote" : role;
}

/**
 * The vote to display for a node. Null once the election is over. The election counts as over when any node has
 * committed an entry of this node's term or a later term.
 */
function openVoteOf({ role, term, votedFor }: NodeView, { nodes }: Scene): NodeId | null {
  const isSettled = nodes.some(({ log, committed }) =>
    log.some((entry) => entry.term >= term && entry.index <= committed),
  );
  return role === "down" || isSettled ? null : votedFor;
}

interface RingNodeProps {
  readonly node: NodeView;
  readonly vote: NodeId | null;
  readonly at: Point;
  readonly timeMs: number;
  readonly onClick: () => void;
}

function RingNode({ node, vote, at, timeMs, onClick }: RingNodeProps): JSX.Element {
  const { id, role, term, timeoutAtMs } = node;
  return (
    <g class="ring-node" data-id={id} data-role={role} transform={`translate(${at.x} ${at.y})`} onClick={onClick}>
      <title>{`Click to ${role === "down" ? "restart" : "kill"} ${id}.`}</title>
      <circle r={NODE_RADIUS} />
      {timeoutAtMs !== null && (
        <circle
          class="ring-timer"
          r={NODE_RADIUS + 5}
          pathLength={MAX_TIMEOUT_MS}
          stroke-dasharray={`${Math.max(0, timeoutAtMs - timeMs)} ${MAX_TIMEOUT_MS}`}
        />
      )}
      {role === "leader" && <path class="ring-crown" d="M-11-37l-2-11 7 4 6-6 6 6 7-4-2 11z" />}
      <text class="ring-id" y={-8}>
        {id.length > 4 ? `${id.slice(0, 3)}…` : id}
      </text>
      <text y={7}>{roleName(node)}</text>
      <text y={21}>term {term}</text>
      {vote !== null && (
        <g class="ring-vote">
          <rect x={-28} y={28} width={56} height={17} rx={8} />
          <text y={40.5}>voted {vote.slice(0, 2)}</text>
        </g>
      )}
    </g>
  );
}

interface MessageProps {
  readonly flight: Flight;
  readonly from: Point;
  readonly to: Point;
  readonly timeMs: number;
  readonly isLost: boolean;
}

function Message({ flight, from, to, timeMs, isLost }: MessageProps): JSX.Element | null {
  const share = (timeMs - flight.sentMs) / (flight.arrivesMs - flight.sentMs);
  if (share >= 1) return null;
  const hasVanished = isLost && share > 0.4;
  const length = Math.hypot(to.x - from.x, to.y - from.y) - 2 * HIDDEN_RADIUS;
  const distance = HIDDEN_RADIUS + length * (hasVanished ? 0.4 : share);
  const degrees = (Math.atan2(to.y - from.y, to.x - from.x) * 180) / Math.PI;
  const { kind, isReply } = lookOf(flight.message);
  // Messages keep to the right of their link, so that requests and replies don't overlap.
  return (
    <g
      class="ring-message"
      transform={`translate(${from.x} ${from.y}) rotate(${degrees}) translate(${distance} 6)`}
      opacity={hasVanished ? (1 - share) / 0.6 : 1}
    >
      {!hasVanished && <path class="ring-trail" data-kind={kind} d="M0 0h-18" />}
      <g transform={`rotate(${-degrees})`}>
        <Shape kind={hasVanished ? "lost" : kind} isReply={isReply} />
      </g>
    </g>
  );
}

const SHAPES = {
  heartbeat: "M-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0",
  entries: "M-6-6h12v12h-12z",
  "pre-vote": "M0-7L7 5H-7z",
  vote: "M0-8L8 0 0 8-8 0z",
  snapshot: "M-4-7h8l4 7-4 7h-8l-4-7z",
  other: "M-6-2h12v4h-12z",
  refusal: "M-5-5L5 5M5-5L-5 5",
  lost: "M0-4v-3M0 4v3M4 0h3M-4 0h-3M3 3l2 2M-3 3l-2 2M3-3l2-2M-3-3l-2-2",
};
type Kind = keyof typeof SHAPES;

const KINDS: Readonly<Record<PeerMessage["type"], Kind>> = {
  heartbeat: "heartbeat",
  heartbeatReply: "heartbeat",
  append: "entries",
  appendReply: "entries",
  appendRejected: "refusal",
  preVoteRequest: "pre-vote",
  preVoteReply: "pre-vote",
  voteRequest: "vote",
  voteReply: "vote",
  installSnapshot: "snapshot",
  installSnapshotReply: "snapshot",
  introduction: "other",
  timeoutNow: "other",
  forwardRequest: "other",
  forwardReply: "other",
};

function lookOf(message: PeerMessage): { kind: Kind; isReply: boolean } {
  const isRefusal = "granted" in message && !message.granted;
  return { kind: isRefusal ? "refusal" : KINDS[message.type], isReply: message.type.endsWith("Reply") };
}

function Shape({ kind, isReply = false }: { kind: Kind; isReply?: boolean }): JSX.Element {
  return <path class="ring-shape" data-kind={kind} data-reply={isReply} d={SHAPES[kind]} />;
}

export function RingLegend(): JSX.Element {
  const item = (text: string, picture: JSX.Element): JSX.Element => (
    <li key={text}>
      <svg viewBox="-10 -10 20 20" aria-hidden="true">
        {picture}
      </svg>
      {text}
    </li>
  );
  return (
    <ul class="stage-legend" aria-label="Legend of the messages">
      {(Object.keys(SHAPES) as Kind[]).map((kind) => item(kind, <Shape kind={kind} />))}
      {item("hollow: a reply", <Shape kind="entries" isReply />)}
      {item("election timer", <circle class="ring-timer" r={7} stroke-dasharray="30 44" />)}
    </ul>
  );
}
