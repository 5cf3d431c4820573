/** @jsxImportSource react */
import { Component, type ReactNode, StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";
import { connect, type StoreOf } from "../../../lib/remote/client/index.js";
import { useLive } from "../../../lib/remote/react/index.js";
import type { searchHandler } from "./search-service.js";

type Store = StoreOf<ReturnType<typeof searchHandler>>;

function Search({ store }: { readonly store: Store }): ReactNode {
  const [text, setText] = useState("");
  const [edition, setEdition] = useState(0);
  return (
    <>
      <input aria-label="User" defaultValue="ada" onChange={({ target }) => void logIn(target.value)} />
      <input aria-label="Search" value={text} onChange={({ target }) => setText(target.value)} />
      <button onClick={() => setEdition(edition + 1)}>Remount</button>
      <footer>{useLive(store.connection)}</footer>
      <Boundary key={edition}>
        <Hits store={store} text={text} />
        <Hits store={store} text={text} />
      </Boundary>
    </>
  );
}

function Hits({ store, text }: { readonly store: Store; readonly text: string }): ReactNode {
  const hits = useLive(store.follow("search", { text })) ?? "loading";
  console.debug(hits);
  return <p>{hits}</p>;
}

class Boundary extends Component<{ readonly children: ReactNode }, { readonly error?: Error }> {
  override state: { readonly error?: Error } = {};

  static getDerivedStateFromError(error: Error): object {
    return { error };
  }

  override render(): ReactNode {
    return this.state.error === undefined ? this.props.children : <p role="alert">{this.state.error.name}</p>;
  }
}

const root = createRoot(document.body.appendChild(document.createElement("main")));
let current: Store | undefined;

async function logIn(token: string): Promise<void> {
  await current?.stop();
  const store: Store = (current = await connect("/store", { token }));
  root.render(
    <StrictMode>
      <Search store={store} />
    </StrictMode>,
  );
}

await logIn("ada");
