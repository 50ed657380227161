// The handle of a tracked session.
import { type Dispatcher, nextCallId } from "../native/dispatcher.js";
import { type HeadcountError, createError } from "../errors.js";
import { type Data, type NativeValue, native } from "../native/index.js";
import type { Ending } from "./presence.js";

/** A session that is present in a topic until `end` is called. */
export interface Tracked<Meta = Data> extends Ending {
  /** Replaces the session's metadata, and keeps its reference. Updates take effect in the order of the calls. */
  update(meta: Meta): Promise<void>;
}

/** @internal What ends the things that belong to a session. Each removes itself when it ends earlier. */
export type Scope = Set<() => void>;

/** @internal Starts a session with `start`, and resolves with its handle. It can be ended through `scope` before that. */
export async function track(
  dispatcher: Dispatcher,
  handle: number,
  scope: Scope | undefined,
  start: (call: number) => NativeValue,
): Promise<Tracked> {
  const session = nextCallId();
  /** The updates that wait for acknowledgements. Each would keep the session present. */
  let updates: Set<number> | undefined;
  let isEnded = false;

  const end = (): void => {
    isEnded = true;
    scope?.delete(end);
    for (const call of updates ?? []) {
      dispatcher.resolve(call);
      native.endStream(call);
    }
    dispatcher.resolve(session);
    native.untrack(session);
  };

  const update = async (meta: Data): Promise<void> => {
    dispatcher.throwIfClosed();
    if (isEnded) throw createError("CLOSED", "this session has ended; track the player again");
    const call = nextCallId();
    if (native.updateTracked(handle, session, meta, call) !== undefined) return;
    (updates ??= new Set()).add(call);
    try {
      await dispatcher.waitFor(call);
    } finally {
      updates.delete(call);
      native.endStream(call);
    }
  };

  scope?.add(end);
  try {
    if (start(session) === undefined) await dispatcher.waitFor(session);
  } catch (error) {
    end();
    // Unlike other unconfirmed writes, the session has been removed again.
    delete (error as HeadcountError).outcome;
    throw error;
  }
  return { end, update };
}
