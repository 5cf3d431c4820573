import type { JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { LogIndex } from "../lib/index.js";
import { roleName } from "./ring.js";
import type { EntryView, NodeView } from "./scene.js";

const MIN_COLUMNS = 6;
const COLUMN_EM = 4.4;
/** The number of colours for terms in `stage.css`. */
const TERM_COLOURS = 5;

interface LogsProps {
  readonly nodes: readonly NodeView[];
  readonly controlsOf: (node: NodeView) => JSX.Element;
}

/** The newest entries of every log. Entries with the same index share a column. */
export function Logs({ nodes, controlsOf }: LogsProps): JSX.Element {
  const ruler = useRef<HTMLDivElement>(null);
  const [columns, setColumns] = useState(MIN_COLUMNS);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([size]) => {
      if (size === undefined) return;
      const emPx = parseFloat(getComputedStyle(size.target).fontSize);
      setColumns(Math.max(MIN_COLUMNS, Math.floor(size.contentRect.width / emPx / COLUMN_EM)));
    });
    if (ruler.current !== null) observer.observe(ruler.current);
    return () => observer.disconnect();
  }, []);
  const first = Math.max(1, Math.max(...nodes.map(lastIndexOf)) - columns + 2);
  const indexes = Array.from({ length: columns }, (_, place) => first + place);
  return (
    <div class="logs">
      <div class="logs-row logs-ruler">
        <h2>Logs</h2>
        <div class="logs-entries" ref={ruler} aria-hidden="true">
          {indexes.map((index) => (
            <span key={index}>{index}</span>
          ))}
        </div>
      </div>
      {nodes.map((node) => (
        <div key={node.id} class="logs-row" data-role={node.role} role="group" aria-label={`Node ${node.id}`}>
          <div class="logs-name">
            <span>
              <b>{node.id}</b> <span>{roleName(node)}</span>
            </span>
            <small title={detailOf(node)}>{detailOf(node)}</small>
          </div>
          <div class="logs-entries">
            {lastIndexOf(node) < first && first > 1 ? (
              <span class="logs-behind">← the log ends at entry {lastIndexOf(node)}</span>
            ) : (
              indexes.map((index) => <Entry key={index} node={node} index={index} />)
            )}
          </div>
          {controlsOf(node)}
        </div>
      ))}
      <ul class="stage-legend" aria-label="Legend of the logs">
        {Object.entries(STATES).map(([state, text]) => (
          <li key={state}>
            <span class="logs-entry" data-colour={2} data-state={state} />
            {text}
          </li>
        ))}
        <li>t2: term 2</li>
        <li>empty: a term's first entry</li>
        <li>conf: the members</li>
      </ul>
    </div>
  );
}

const STATES = { memory: "being written", durable: "on disk", committed: "known to be committed" };

function Entry({ node, index }: { node: NodeView; index: LogIndex }): JSX.Element {
  if (index <= node.compacted)
    return (
      <span class="logs-entry" title="A snapshot has replaced this entry.">
        snap
      </span>
    );
  const entry = node.log[index - node.compacted - 1];
  if (entry === undefined) return <span class="logs-entry" />;
  const state = index <= node.committed ? "committed" : entry.isDurable ? "durable" : "memory";
  const label = `Entry ${index} of term ${entry.term}: ${textOf(entry)}, ${STATES[state]}`;
  return (
    <span class="logs-entry" data-colour={entry.term % TERM_COLOURS} data-state={state} role="img" title={label}>
      <b>{textOf(entry)}</b>t{entry.term}
    </span>
  );
}

function textOf({ kind, text }: EntryView): string {
  return { command: text, noop: "empty", configuration: "conf" }[kind];
}

function lastIndexOf({ compacted, log }: NodeView): LogIndex {
  return compacted + log.length;
}

/** The caption under a node's name: its key-value pairs, newest first, or a note during joint consensus. */
function detailOf({ keys, configuration }: NodeView): string {
  if (configuration.votersOutgoing.length > 0) return "joint voters";
  return keys
    .map((pair) => pair.join("="))
    .reverse()
    .join(" ");
}
