// Fingerprints of arbitrary values, for noticing that a field has changed without copying it.
import { EventEmitter } from "node:events";

import { type TrackedState, fieldsOf, idOf, isRef } from "./internals/schema.js";

/** Bounds the time that one fingerprint takes. A change beyond these limits is not noticed. */
const MAX_VALUES = 50_000;
const MAX_DEPTH = 8;

const FNV_OFFSET = 0x811c9dc5;
const FNV_PRIME = 0x01000193;

/** The fingerprint of `undefined`, and of all that holds no data of a game. */
export const NOTHING = FNV_OFFSET;

/** Returns a 32-bit hash of a value. The room, the content of its state, timers and connections are not part of it. */
export function fingerprint(value: unknown, room: object, state: TrackedState | undefined): number {
  const seen = new Set<object>([room]);
  let hash = FNV_OFFSET;
  let remaining = MAX_VALUES;

  function add(text: string): void {
    for (let index = 0; index < text.length; index++) hash = Math.imul(hash ^ text.charCodeAt(index), FNV_PRIME) >>> 0;
    hash = Math.imul(hash ^ text.length, FNV_PRIME) >>> 0;
  }

  function visit(part: unknown, depth: number): void {
    if (part === undefined || part === null || typeof part === "function" || remaining-- <= 0) return;
    if (typeof part !== "object") add((part as string | number | boolean | bigint | symbol).toString());
    else if (depth <= MAX_DEPTH && seen.size < seen.add(part).size && !isResource(part)) visitObject(part, depth + 1);
  }

  function visitObject(part: object, depth: number): void {
    if (part instanceof Date) {
      add(String(part.getTime()));
    } else if (isRef(part) && state?.contains(part)) {
      add(`#${String(idOf(part))}`);
    } else if ("sessionId" in part && "ref" in part) {
      visit(part.sessionId, depth);
    } else if (
      part instanceof Map ||
      part instanceof Set ||
      Array.isArray(part) ||
      ((ArrayBuffer.isView(part) || isRef(part)) && Symbol.iterator in part)
    ) {
      for (const element of part as Iterable<unknown>) {
        if (remaining-- <= 0) return;
        add("");
        visit(element, depth);
      }
    } else {
      // Getters are skipped, except those of a schema, because they may have side effects.
      if (isRef(part)) for (const { name } of fieldsOf(part.constructor)) visit(part[name], depth);
      for (const name of Object.keys(part)) {
        add(name);
        visit(Object.getOwnPropertyDescriptor(part, name)?.value, depth);
      }
    }
  }

  try {
    visit(value, 0);
  } catch {
    // A proxy or an iterator of the game has thrown. What came before it still counts.
  }
  return hash;
}

/** Timers are reported where they are set. The others change all the time, and cannot be saved in any case. */
function isResource(value: object): boolean {
  const isTimer =
    "hasRef" in value || ("handler" in value && "elapsedTime" in value) || ("delayed" in value && "deltaTime" in value);
  return isTimer || value instanceof EventEmitter || value instanceof Promise;
}
