import { type ComponentChildren, type ComponentType, render, type VNode } from "preact";
import { useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import { filter, fromEvent, interval, merge } from "rxjs";
import { messageOf } from "../../base/errors.js";
import type { NodeId } from "../../index.js";
import { Dialog, type Perform, SignIn } from "./actions.js";
import { Sentence, ToneSign } from "./badges.js";
import { Board, type StageProps } from "./board.js";
import { History } from "./history.js";
import { openRecording, type Recording } from "./recording.js";
import type { Source, Update } from "./source.js";
import { GLOSSARY, withNames } from "./words.js";
import "./page.css";
import "./board.css";
import "./application.css";
import "./transitions.css";

export interface PageOptions {
  readonly title?: string;
  /** A panel above the time slider. The page hides it while a recording is open. */
  readonly Stage?: ComponentType<StageProps>;
}

const TAGLINE = "Nodes that agree on one log of writes";
/** The page redraws at this interval, however many events arrive. User input causes an immediate redraw. */
const DRAW_EVERY_MS = 200;
/** The notice of a successful action goes after this time, because the cluster moves on. */
const SUCCESS_MS = 8000;

/**
 * Shows the dashboard of a cluster in `root`. Returns a function that removes the page and unsubscribes from the
 * source.
 */
export function mountPage(root: HTMLElement, source: Source, options: PageOptions = {}): () => void {
  const live: Live = { history: new History(), role: null };
  const draw = (): void => render(<Page source={source} live={live} {...options} />, root);
  const subscription = source.updates.subscribe({
    next: (update) => receive(live, update, source.now()),
    error: (error: unknown) =>
      live.history.problems.set("source", `The page gets no more events: ${messageOf(error)}. Reload it.`),
  });
  const ticks = interval(DRAW_EVERY_MS)
    .pipe(filter(() => !document.hidden))
    .subscribe(draw);
  draw();
  return () => {
    ticks.unsubscribe();
    subscription.unsubscribe();
    render(null, root);
  };
}

/** Everything that the source has reported so far. It is kept up to date even while a recording is open. */
interface Live {
  readonly history: History;
  role: Extract<Update, { type: "access" }>["role"] | null;
}

function receive(live: Live, update: Update, nowMs: number): void {
  const { history } = live;
  switch (update.type) {
    case "items":
      for (const item of update.items) history.add(update.node, item, nowMs);
      return;
    case "connected":
      return history.add(update.node, { type: "Connected", clockOffsetMs: update.clockOffsetMs }, nowMs);
    case "disconnected":
      return history.add(update.node, { type: "Disconnected", reason: update.reason }, nowMs);
    case "tables":
      return history.ledgerOf(update.node)?.anchor(update.tables);
    case "access":
      live.role = update.role;
      return;
    case "problem":
      if (update.text === null) history.problems.delete(`source ${update.key}`);
      else history.problems.set(`source ${update.key}`, update.text);
  }
}

interface Notice {
  readonly tone: "good" | "info" | "error";
  readonly text: string;
  /** The notice says that this node leads. */
  readonly leader?: NodeId;
}

function Page({ source, live, title = "rxraft", Stage }: PageOptions & { source: Source; live: Live }): VNode {
  const [dialog, setDialog] = useState<"signIn" | "words" | null>(null);
  const [notice, setNotice] = useState<Notice | null>(null);
  const [signedIn, setSignedIn] = useState("");
  const { file, open, close } = useFile(setNotice);
  const picker = useRef<HTMLInputElement>(null);
  const saver = useRef<() => Promise<Blob>>(null);
  const shown = file ?? {
    history: live.history,
    endMs: Math.max(source.now(), live.history.facts.at(-1)?.timeMs ?? 0) - (source.delayMs ?? 0),
    cursor: null,
  };
  const isLocked = file === null && live.role === "none";
  useLayoutEffect(() => {
    const timer = notice?.tone === "good" ? setTimeout(() => setNotice(null), SUCCESS_MS) : undefined;
    return () => clearTimeout(timer);
  }, [notice]);

  const perform: Perform = async (action) => {
    setNotice(null);
    try {
      const text = await source.perform(action);
      if (action.type === "signIn") setSignedIn(text);
      else setNotice({ tone: "good", text, ...(action.type === "transfer" && { leader: action.node }) });
      setDialog((current) => (current === "signIn" ? null : current));
    } catch (error) {
      // Normally the form shows the error. If the user has already closed the dialog, show a notice instead.
      if (!isLocked && document.querySelector("dialog") === null) setNotice({ tone: "error", text: messageOf(error) });
      throw error;
    }
  };
  const save = (): void => {
    saver
      .current?.()
      .then(download, (error: unknown) =>
        setNotice({ tone: "error", text: `Can't save the recording: ${messageOf(error)}.` }),
      );
  };

  return (
    <main class="page">
      <header class="row masthead">
        <h1>
          {title}{" "}
          <span class="muted" aria-live="polite">
            {file?.name ?? (signedIn === "" || isLocked ? TAGLINE : signedIn)}
          </span>
        </h1>
        {file && (
          <button class="primary" onClick={close}>
            Close recording
          </button>
        )}
        <button onClick={() => setDialog("words")}>Glossary</button>
        <button disabled={isLocked || shown.history.facts.length === 0} onClick={save}>
          Save recording
        </button>
        <button onClick={() => picker.current?.click()}>Open recording</button>
        <input
          type="file"
          hidden
          ref={picker}
          onChange={({ currentTarget: input }) => {
            open(input.files?.[0]);
            input.value = "";
          }}
        />
        {file === null && live.role === "read" && <button onClick={() => setDialog("signIn")}>Sign in</button>}
      </header>
      <div class="problems" role="status">
        {[...shown.history.problems].map(([key, text]) => (
          <p class="problem" key={key}>
            <ToneSign tone="warn" />
            <Sentence text={withNames(text, shown.history.nodes)} />
          </p>
        ))}
      </div>
      {isLocked ? (
        <section class="panel gate">
          <h2>This cluster asks who you are</h2>
          <p class="muted">Get a token from the cluster's operator. Recordings open without a token.</p>
          <SignIn perform={perform} />
        </section>
      ) : (
        <Guard key={file ?? live}>
          <Board
            shown={shown}
            isFile={file !== null}
            isLoading={file === null && source.isLoading === true}
            Stage={file ? undefined : Stage}
            perform={file === null && live.role === "admin" ? perform : undefined}
            inspect={file === null ? source.inspect : undefined}
            saver={saver}
            onLeaderGone={(id) => setNotice((current) => (current?.leader === id ? null : current))}
          />
        </Guard>
      )}
      <div class="notices" role="status">
        {notice && (
          <div class="notice">
            <ToneSign tone={notice.tone} />
            <p>
              <Sentence text={withNames(notice.text, shown.history.nodes)} />
            </p>
            {notice.tone !== "info" && <button onClick={() => setNotice(null)}>Dismiss</button>}
          </div>
        )}
      </div>
      {dialog !== null && (
        <Dialog
          title={dialog === "words" ? "The words of Raft" : "Sign in to change the cluster"}
          onClose={() => setDialog(null)}
        >
          {dialog === "signIn" ? (
            <SignIn perform={perform} />
          ) : (
            <dl class="glossary">
              {Object.entries(GLOSSARY).map(([word, meaning]) => (
                <>
                  <dt>{word}</dt>
                  <dd>{meaning}</dd>
                </>
              ))}
            </dl>
          )}
        </Dialog>
      )}
    </main>
  );
}

type OpenFile = Recording & { readonly name: string };

/**
 * Holds the open recording. Also opens a file that is dropped on the page. Opening a file cancels any load in progress.
 */
function useFile(notify: (notice: Notice | null) => void): {
  file: OpenFile | null;
  open: (file: File | undefined) => void;
  close: () => void;
} {
  const [file, setFile] = useState<OpenFile | null>(null);
  const reading = useRef<AbortController | null>(null);
  const open = (chosen: File | undefined): void => {
    if (chosen === undefined) return;
    const { name } = chosen;
    reading.current?.abort();
    const { signal } = (reading.current = new AbortController());
    let shownPercent = -1;
    openRecording(chosen, (share) => {
      signal.throwIfAborted();
      const percent = 5 * Math.floor(20 * share);
      if (percent > shownPercent) notify({ tone: "info", text: `Reading ${name}: ${percent} %` });
      shownPercent = percent;
    }).then(
      (recording) => {
        setFile({ ...recording, name });
        notify(null);
      },
      (error: unknown) => {
        if (!signal.aborted) notify({ tone: "error", text: `Can't open ${name}: ${messageOf(error)}.` });
      },
    );
  };
  useLayoutEffect(() => {
    const drags = merge(fromEvent<DragEvent>(window, "dragover"), fromEvent<DragEvent>(window, "drop"))
      .pipe(filter(({ dataTransfer }) => dataTransfer?.types.includes("Files") === true))
      .subscribe((event) => {
        event.preventDefault();
        if (event.type === "drop") open(event.dataTransfer?.files[0]);
      });
    return () => {
      drags.unsubscribe();
      reading.current?.abort();
    };
  }, []);
  return { file, open, close: () => setFile(null) };
}

function download(recording: Blob): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(recording);
  link.download = `rxraft-${new Date().toISOString().slice(0, 19).replaceAll(":", "-")}.jsonl`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/** Keeps the rest of the page usable if the board can't be drawn. */
function Guard({ children }: { children: ComponentChildren }): VNode {
  const [error, retry] = useErrorBoundary((cause) => reportError(cause)) as [unknown, () => void];
  if (error === undefined) return <>{children}</>;
  return (
    <p class="problem" role="alert">
      The page can't show this history: {messageOf(error)}. <button onClick={retry}>Try again</button>
    </p>
  );
}
