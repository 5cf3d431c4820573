/**
 * The optional members of adapters and state machines. An application's object may have a field of its own under such a
 * name, because the interface had not claimed the name when the object was written. So a member counts only if it has
 * the right shape. Read each optional member here.
 */
import type { Observable } from "rxjs";
import type { NodeId } from "../core/entry.js";
import type { SocketAddresses } from "./address.js";
import type { LossWatch, RecoveredState, Storage, StorageSpace, Transport, Versioning } from "./ports.js";

export function fullOf({ full }: Pick<Storage, "full">): Observable<string | null> | undefined {
  return hasMethod(full, "subscribe") ? full : undefined;
}

export function spaceOf({ space }: Pick<Storage, "space">): StorageSpace | undefined {
  return hasMethod(space, "logBytesAfter") ? space : undefined;
}

export function finalStateOf(storage: Storage): Storage["finalStateSlot"] {
  const slot = storage.finalStateSlot;
  return hasMethod(slot, "serves") && slot?.serves(storage) === true ? slot : undefined;
}

export function peersSlotOf({ peersSlot }: Pick<Storage, "peersSlot">): Storage["peersSlot"] {
  return hasMethod(peersSlot, "savePeers") ? peersSlot : undefined;
}

export function lossWatchOf({ lossWatch }: Pick<Storage, "lossWatch">): LossWatch | undefined {
  return hasMethod(lossWatch, "watchForLoss") ? lossWatch : undefined;
}

export function anotherPastOf({ anotherPastSlot }: RecoveredState): RecoveredState["anotherPastSlot"] {
  return hasMethod(anotherPastSlot, "noteAnotherPast") ? anotherPastSlot : undefined;
}

export function savesCommit(storage: Storage): storage is Storage & Required<Pick<Storage, "saveCommit">> {
  return hasMethod(storage, "saveCommit");
}

/** What `Storage.open` has returned, without fields that only look like optional parts. */
export function recoveredOf(state: RecoveredState): RecoveredState {
  const { hardState, snapshot, compacted, lastLog, terms, configurations } = state;
  const { incarnation, move, commit, discarded, repaired } = state;
  return {
    ...{ hardState, snapshot, compacted, lastLog, terms, configurations },
    ...(typeof incarnation === "number" && { incarnation }),
    ...(move !== undefined && has(move, "nodes", "object") && { move }),
    ...(commit !== undefined && has(commit, "last", "object") && { commit }),
    ...(typeof discarded === "string" && { discarded }),
    ...(repaired !== undefined && has(repaired, "damaged", "string") && { repaired }),
  };
}

export function exposureOf({ exposure }: Pick<Transport, "exposure">): Transport["exposure"] {
  return hasMethod(exposure, "subscribe") && hasMethod(exposure, "pipe") ? exposure : undefined;
}

export function certificateExpiryOf({ certificateExpiryChanges: changes }: Transport): typeof changes {
  return hasMethod(changes, "subscribe") ? changes : undefined;
}

export function socketAddressesOf({
  socketAddresses,
}: Pick<Transport, "socketAddresses">): SocketAddresses | undefined {
  return hasMethod(socketAddresses, "addressFault") ? socketAddresses : undefined;
}

export function hasInbound(transport: Pick<Transport, "hasInbound">, peer: NodeId): boolean {
  return hasMethod(transport, "hasInbound") && transport.hasInbound?.(peer) === true;
}

export function hasOnlyInbound(transport: Pick<Transport, "hasOnlyInbound">, peer: NodeId): boolean {
  return hasMethod(transport, "hasOnlyInbound") && transport.hasOnlyInbound?.(peer) === true;
}

export function maxPayloadBytesOf({ maxPayloadBytes }: Pick<Transport, "maxPayloadBytes">): number {
  return typeof maxPayloadBytes === "number" ? maxPayloadBytes : Infinity;
}

export function versioningOf<C>({ versioning }: { readonly versioning?: Versioning<C> }): Versioning<C> | undefined {
  return hasMethod(versioning, "neededFor") ? versioning : undefined;
}

export function hasMethod(value: unknown, name: string): boolean {
  return has(value, name, "function");
}

function has(value: unknown, name: string, type: "function" | "object" | "string"): boolean {
  return typeof (value as Readonly<Record<string, unknown>> | null | undefined)?.[name] === type;
}
