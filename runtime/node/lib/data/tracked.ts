// The handle of a tracked session.
import { type Dispatcher, nextCallId } from "../native/dispatcher.js";
import { type HeadcountError, createError } from "../errors.js";
import { type Data, type NativeValue, native } from "../native/index.js";
import type { Ending } from "./presence.js";
import type { Scope } from "../native/scope.js";

/** A session that is present in a topic until `end` is called. */
export interface Tracked<Meta = Data> extends Ending {
  /** Replaces the session's metadata, and keeps its reference. Updates take effect in the order of the calls. */
  update(meta: Meta): Promise<void>;
}

/**
 * @internal Starts a session with `start`, and resolves with its handle, or with `null` if it was not admitted. `scope`
 * can end it, also before that. The session then lingers if `mayLinger` and its roster say so.
 */
export async function track<Meta>(
  dispatcher: Dispatcher,
  handle: number,
  scope: Scope | undefined,
  start: (call: number) => NativeValue,
  encode: (meta: Meta) => Data,
  mayLinger: () => boolean = () => false,
): Promise<Tracked<Meta> | null> {
  const session = nextCallId();
  /** The updates that wait for acknowledgements. Each would keep the session present. */
  let updates: Set<number> | undefined;
  let isEnded = false;

  const release = (lingers: boolean): void => {
    isEnded = true;
    scope?.delete(abort);
    for (const call of updates ?? []) {
      dispatcher.resolve(call);
      native.endStream(call);
    }
    dispatcher.resolve(session);
    native.untrack(session, lingers);
  };
  const end = (): void => release(false);
  const abort = (): void => release(mayLinger());

  const update = async (meta: Meta): Promise<void> => {
    dispatcher.throwIfClosed();
    if (isEnded) throw createError("CLOSED", "this session has ended; track the player again");
    const call = nextCallId();
    if (native.updateTracked(handle, session, encode(meta), call) !== undefined) return;
    (updates ??= new Set()).add(call);
    try {
      await dispatcher.waitFor(call);
    } finally {
      updates.delete(call);
      native.endStream(call);
    }
  };

  scope?.add(abort);
  try {
    if ((start(session) ?? (await dispatcher.waitFor(session))) !== false) return { end, update };
  } catch (error) {
    end();
    // Unlike other unconfirmed writes, the session has been removed again.
    delete (error as HeadcountError).outcome;
    throw error;
  }
  end();
  return null;
}
