/** The dialogs in which a visitor signs in and changes the cluster. */
import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { messageOf } from "../../base/errors.js";
import { ofNode } from "../../core/entry.js";
import { count } from "../../events/words.js";
import type { NodeId } from "../../index.js";
import { Sentence } from "./badges.js";
import type { ClusterView } from "./cluster.js";
import type { Action } from "./source.js";
import { named } from "./words.js";

/** Performs an action on the cluster. If the action is refused, rejects with an error that says why. */
export type Perform = (action: Action) => Promise<void>;

export function SignIn({ perform }: { perform: Perform }): VNode {
  return (
    <ActionForm label="Sign in" perform={perform} actionOf={(field) => ({ type: "signIn", token: field("token") })}>
      <label>
        Token
        <input name="token" type="password" autocomplete="off" required autofocus />
      </label>
    </ActionForm>
  );
}

export function AddMember({ perform }: { perform: Perform }): VNode {
  const actionOf = (field: (name: string) => string): Action => ({
    type: "add",
    node: field("node"),
    address: field("address"),
    isLearner: field("learner") !== "",
    ...(field("http") === "" ? {} : { http: field("http") }),
  });
  return (
    <ActionForm label="Add" perform={perform} actionOf={actionOf}>
      <p class="muted">
        Start the new node first. It copies the log as a learner, and gets its vote once it has caught up.
      </p>
      <label>
        Name
        <input name="node" required autofocus />
      </label>
      <label>
        Raft address
        <input name="address" placeholder="host:port" required />
      </label>
      <label>
        HTTP address
        <input name="http" placeholder="host:port (optional; shows the node here)" />
      </label>
      <label class="row">
        <input name="learner" type="checkbox" />
        Keep it a learner, without a vote
      </label>
    </ActionForm>
  );
}

interface Offer {
  readonly type: Exclude<Action["type"], "add" | "signIn">;
  readonly label: string;
  readonly effect: string;
  readonly isDangerous?: true;
}

export function ManageNode({
  id,
  cluster,
  isPaused,
  perform,
}: {
  id: NodeId;
  cluster: ClusterView;
  isPaused: boolean;
  perform: Perform;
}): VNode {
  const [asked, setAsked] = useState<Offer | null>(null);
  const { status, absence = null } = cluster.nodes.get(id) ?? {};
  if (asked !== null)
    return (
      <ActionForm
        label={`Yes, ${asked.label.toLowerCase()}`}
        perform={perform}
        actionOf={() => ({ type: asked.type, node: id })}
      >
        <p class="question" tabIndex={-1} ref={focus}>
          <b>Are you sure?</b> <Sentence text={asked.effect} />
        </p>
      </ActionForm>
    );
  return (
    <div class="offers">
      {absence && <Sentence text={`${named(id)} is ${absence}.`} />}
      {[...offersFor(id, cluster, isPaused)].map((offer) =>
        offer.isDangerous ? (
          <div key={offer.type}>
            <p>
              <Sentence text={offer.effect} />
            </p>
            <button class="danger" onClick={() => setAsked(offer)}>
              {offer.label}
            </button>
          </div>
        ) : (
          <ActionForm
            key={offer.type}
            label={offer.label}
            isDisabled={offer.type === "transfer" ? absence !== null : status === "down"}
            perform={perform}
            actionOf={() => ({ type: offer.type, node: id })}
          >
            <p>
              <Sentence text={offer.effect} />
            </p>
          </ActionForm>
        ),
      )}
    </div>
  );
}

function focus(element: HTMLElement | null): void {
  element?.focus();
}

function* offersFor(id: NodeId, { leader, nodes, configuration }: ClusterView, isPaused: boolean): Iterable<Offer> {
  if (id === leader)
    yield {
      type: "stepDown",
      label: "Step down",
      effect: `${named(id)} stops leading. Writes wait until a new leader is elected.`,
      isDangerous: true,
    };
  else if (configuration.voters.includes(id))
    yield {
      type: "transfer",
      label: "Make leader",
      effect: `The leader hands over to ${named(id)}. Writes wait for a moment.`,
    };
  if (isPaused) yield { type: "resume", label: "Resume elections", effect: `${named(id)} may start elections again.` };
  else
    yield {
      type: "pause",
      label: "Pause elections",
      effect: `${named(id)} starts an election only if no other node wins one. It still votes and copies the log.`,
    };
  yield { type: "snapshot", label: "Take snapshot", effect: `${named(id)} saves a copy of its state.` };
  if (ofNode(configuration.nodes, id) === undefined) return;
  const rest = configuration.voters.filter((voter) => voter !== id);
  if (rest.length === 0) return; // the only voter can't be removed
  const up = rest.filter((voter) => nodes.get(voter)?.absence === null).length;
  yield {
    type: "remove",
    label: "Remove",
    effect: `${named(id)} leaves the cluster. Writes then need ${Math.floor(rest.length / 2) + 1} of ${count(rest.length, "voter")}, and ${count(up, "is", "are")} up.`,
    isDangerous: true,
  };
}

interface ActionFormProps {
  readonly label: string;
  readonly isDisabled?: boolean;
  readonly perform: Perform;
  readonly actionOf: (field: (name: string) => string) => Action;
  readonly children: ComponentChildren;
}

/** A form that performs an action. If the action is refused, the form shows the reason and keeps its input. */
function ActionForm({ label, isDisabled = false, perform, actionOf, children }: ActionFormProps): VNode {
  const [state, setState] = useState<"ready" | "waiting" | { refusal: string }>("ready");
  const submit = (form: HTMLFormElement): void => {
    const data = new FormData(form);
    setState("waiting");
    perform(actionOf((name) => ((data.get(name) as string | null) ?? "").trim())).then(
      () => setState("ready"),
      (error: unknown) => setState({ refusal: messageOf(error) }),
    );
  };
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        if (state !== "waiting") submit(event.currentTarget);
      }}
    >
      {children}
      <button class="primary" disabled={isDisabled} aria-disabled={state === "waiting"}>
        {state === "waiting" ? "Waiting…" : label}
      </button>
      {typeof state === "object" && (
        <p class="refusal" role="alert">
          {state.refusal}
        </p>
      )}
    </form>
  );
}

export function Dialog({
  title,
  onClose,
  children,
}: {
  title: string;
  onClose: () => void;
  children: ComponentChildren;
}): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const element = dialog.current;
    element?.showModal();
    return () => element?.close(); // gives the focus back
  }, []);
  return (
    <dialog class="panel" ref={dialog} aria-label={title} onCancel={onClose}>
      <header class="row">
        <h2>{title}</h2>
        <button onClick={onClose}>Close</button>
      </header>
      {children}
    </dialog>
  );
}
