/** The page of server.ts. It has no reducer: the members send it the user's list, and then the changes. */
import { type SubmitEvent, useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { connect, type StoreOf } from "rxraft/client";
import { useLive } from "rxraft/react";
import type { handler } from "./server.ts";
import { MAX_TEXT, origins } from "./todos.ts";

type Store = StoreOf<typeof handler>;

const urls = Object.values(origins).map((origin) => `${origin}/todos`); // behind a load balancer, just "/todos"
const root = createRoot(document.querySelector("main") as HTMLElement, { onUncaughtError: fail });
root.render(<App />);

/** The name stands in for a login. */
function App() {
  const [user, setUser] = useState<string | null>(new URLSearchParams(location.search).get("user") ?? "ada");
  if (user !== null) return <Session key={user} user={user} logOut={() => setUser(null)} />;
  return (
    <form action={(form) => setUser(form.get("name") as string)}>
      <input name="name" aria-label="Name" placeholder="Your name" required pattern="[a-z]{1,20}" />
      <button>Log in</button>
    </form>
  );
}

interface SessionProps {
  readonly user: string;
  readonly logOut: () => void;
}

/** A client has one user. So each login connects again, and its store stops at the logout. */
function Session({ user, logOut }: SessionProps) {
  const [store, setStore] = useState<Store>();
  useEffect(() => {
    const loggedOut = new AbortController();
    const { signal } = loggedOut;
    const connecting: Promise<Store> = connect(urls, { token: user, state: false, presence: { type: "here" }, signal });
    connecting.then(setStore, (error: unknown) => signal.aborted || fail(error));
    return () => {
      loggedOut.abort();
      connecting.then(
        (connected) => connected.stop(),
        () => undefined,
      ); // a failure was shown above
    };
  }, [user]);
  return store ? <Todos store={store} user={user} logOut={logOut} /> : "Connecting…";
}

function Todos({ store, user, logOut }: SessionProps & { readonly store: Store }) {
  const todos = useLive(store.follow("mine")) ?? [];
  const online = useLive(store.follow("online")) ?? [];
  const connection = useLive(store.connection);
  const [draft, setDraft] = useState(() => draftOf(""));
  const [problem, setProblem] = useState("");
  const showProblem = (error: unknown) => setProblem(String(error));

  // A draft keeps its key until it is edited. So it is added once, however often the user submits it.
  function add(event: SubmitEvent) {
    event.preventDefault();
    setProblem("");
    store
      .dispatch({ type: "add", text: draft.text }, { key: draft.key })
      .then(() => setDraft((current) => (current === draft ? draftOf("") : current)), showProblem);
  }

  function mark(id: number, isDone: boolean) {
    setProblem("");
    store.dispatch({ type: "mark", id, isDone }).catch(showProblem);
  }

  return (
    <>
      <header>
        <h1>To-dos of {user}</h1>
        <p role="status" className={connection}>
          {connection === "live" ? "Live" : "Reconnecting…"}
        </p>
        <button onClick={logOut}>Log out</button>
      </header>
      <ul aria-label="Online">
        {online.map((name) => (
          <li key={name}>{name}</li>
        ))}
      </ul>
      <form onSubmit={add}>
        <input
          aria-label="New to-do"
          placeholder="What needs doing?"
          required
          maxLength={MAX_TEXT}
          value={draft.text}
          onChange={({ target }) => setDraft(draftOf(target.value))}
        />
        <button>Add</button>
      </form>
      {problem && <p role="alert">{problem}</p>}
      {todos.map(({ id, text, isDone }) => (
        <label key={id}>
          <input type="checkbox" checked={isDone} onChange={() => mark(id, !isDone)} />
          <span>{text}</span>
        </label>
      ))}
    </>
  );
}

/** A page on plain HTTP has no `crypto.randomUUID`. */
function draftOf(text: string) {
  return { text, key: crypto.getRandomValues(new Uint32Array(4)).join("-") };
}

/** No member could be reached at the start, or the members refuse the user. */
function fail(error: unknown) {
  root.render(<p role="alert">{String(error)}</p>);
}
