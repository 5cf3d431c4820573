import { LiveSource } from "./live-source.js";
import { mountPage } from "./page.js";

const source = new LiveSource({
  url: location.origin + location.pathname.replace(/\/+$/, ""),
  allowedOrigins: document.querySelector<HTMLMetaElement>("meta[name=allowed-origins]")?.content.split(" ") ?? null,
  reload: () => location.reload(),
  storage: tabStorage(),
});
mountPage(document.getElementById("root") ?? document.body, source);

function tabStorage(): Storage | null {
  try {
    return sessionStorage;
  } catch {
    return null; // the browser blocks storage, so the visitor must sign in again after a reload
  }
}
