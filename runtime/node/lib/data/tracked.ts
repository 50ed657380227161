// The handle of a tracked session.
import { GUARD_UPDATE, TRACKED_UPDATE } from "../arguments/signatures.js";
import { type Dispatcher, nextCallId } from "../native/dispatcher.js";
import { type HeadcountError, createError } from "../errors.js";
import { type Data, type NativeValue, native } from "../native/index.js";
import type { CallOptions, Handle } from "../handles.js";
import { type Scope, untilAborted } from "../native/scope.js";

const ENDED_MESSAGE = "this session has ended; track the player again";

/** A session that is present in a topic until `end` is called. */
export interface Tracked<Meta = Data> extends Handle {
  /** Replaces the session's metadata, and keeps its reference. Updates take effect in the order of the calls. */
  update(meta: Meta, options?: CallOptions): Promise<void>;
}

/**
 * A session in a roster, which is connected until `end` is called, its `signal` aborts, or something else ends it.
 * Disposing of it acts like an abort, so the session is then away for the roster's `reconnectWindow`.
 */
export interface RosterGuard<Meta> extends Tracked<Meta> {
  /**
   * Resolves when a `kick`, a later exclusive login or a `resume` has ended the session, when
   * its seat was given away while this node
   * was paused or cut off, or when this node leaves or stops. Close the player's connection then. It
   * does not resolve after `end` or an abort.
   */
  readonly ended: Promise<"requested" | "replaced" | "resumed" | "seatLost" | "nodeStopped">;
  /** The `reason` of the kick that has ended the session, once `ended` has resolved. */
  readonly kickReason: string | undefined;
  /**
   * Returns the text with which this session's client can `resume` it. It stays the same through resumes, and reveals neither
   * a server nor a time. It is no credential. After `end` or an abort, its first call fails with `CLOSED`.
   */
  token(): string;
}

type EndReason = Awaited<RosterGuard<unknown>["ended"]>;

type Eviction = [reason: EndReason, kickReason?: string];

/** @internal What a roster adds to a tracked session. */
export interface Lingering {
  /** Whether an abort lets the session linger. */
  mayLinger(): boolean;
  /** Ends a session that lingers since an abort. */
  endDropped(reference: string): void;
  /** Gets the native result of the call, and throws if that is a refusal. */
  accept?: ((result: NativeValue) => void) | undefined;
}

/** `end` and `update` are its own properties, so they work without `this`. */
class Session<Meta> implements RosterGuard<Meta> {
  end: () => void;
  update: Tracked<Meta>["update"];
  readonly #drop: () => void;
  readonly #awaitEnded: () => Promise<Eviction>;
  #kickReason: string | undefined;
  #ended: Promise<EndReason> | undefined;
  readonly #readToken: () => string | null;

  constructor(
    readToken: () => string | null,
    end: () => void,
    drop: () => void,
    update: Tracked<Meta>["update"],
    awaitEnded: () => Promise<Eviction>,
  ) {
    this.#readToken = readToken;
    this.#drop = drop;
    this.end = end;
    this.update = update;
    this.#awaitEnded = awaitEnded;
  }

  [Symbol.dispose](): void {
    this.#drop();
  }

  /** Only a session whose end is awaited needs a task for that. */
  get ended(): Promise<EndReason> {
    return (this.#ended ??= this.#awaitEnded().then(([reason, kickReason]) => {
      this.#kickReason = kickReason;
      return reason;
    }));
  }

  get kickReason(): string | undefined {
    return this.#kickReason;
  }

  token(): string {
    const token = this.#readToken();
    if (token === null) throw createError("CLOSED", ENDED_MESSAGE);
    return token;
  }
}

/**
 * @internal Starts a session with `start`, and resolves with its handle, or with `null` if it was not admitted. `scope`
 * can end it, also before that. Only a roster's session has `ended`.
 */
export async function track<Meta>(
  dispatcher: Dispatcher,
  handle: number,
  scope: Scope | undefined,
  start: (call: number) => NativeValue,
  encode: (meta: Meta) => Data,
  lingering?: Lingering,
): Promise<Tracked<Meta> | null> {
  const session = nextCallId();
  /** The calls that wait for acknowledgements or for the session's end. Each would keep the session present. */
  let calls: Set<number> | undefined;
  let isEnded = false;
  let dropped: string | null = null;
  let token: string | null = null;
  const readToken = (): string | null => (token ??= native.sessionToken(session));

  const release = (lingers: boolean): void => {
    isEnded = true;
    scope?.delete(abort);
    for (const call of calls ?? []) {
      dispatcher.resolve(call);
      native.endStream(call);
    }
    dispatcher.resolve(session);
    dropped = dispatcher.endDeferred((node) => native.untrack(node, session, lingers));
  };
  const end = (): void => {
    if (dropped !== null && !dispatcher.isClosed) lingering?.endDropped(dropped);
    release(false);
  };
  const abort = (): void => {
    if (!isEnded) release(lingering?.mayLinger() ?? false);
  };

  const waitFor = async (call: number): Promise<NativeValue> => {
    (calls ??= new Set()).add(call);
    try {
      return await dispatcher.waitFor(call);
    } finally {
      calls.delete(call);
      native.endStream(call);
    }
  };

  const update = (lingering ? GUARD_UPDATE : TRACKED_UPDATE).wrap((meta: Meta, options?: CallOptions) =>
    dispatcher.tolerateOutage(untilAborted(options?.signal, write(meta))),
  );
  const write = async (meta: Meta): Promise<void> => {
    dispatcher.throwIfClosed();
    if (isEnded) throw createError("CLOSED", ENDED_MESSAGE);
    const call = nextCallId();
    if (native.updateTracked(handle, session, encode(meta), call) === undefined) await waitFor(call);
  };

  const awaitEnded = async (): Promise<Eviction> => {
    let eviction: Eviction | undefined;
    try {
      const call = nextCallId();
      if (!isEnded)
        eviction = (native.awaitEnded(handle, session, call) ?? (await waitFor(call))) as Eviction | undefined;
    } catch {
      eviction = ["nodeStopped"];
    }
    // A signal that outlives the session must not keep it.
    if (scope && !isEnded && eviction?.[0] !== "nodeStopped") {
      readToken();
      release(false);
    }
    return eviction ?? new Promise(() => undefined);
  };

  scope?.add(abort);
  try {
    const result = start(session) ?? (await dispatcher.waitFor(session));
    lingering?.accept?.(result);
    if (result !== false)
      return lingering
        ? new Session(readToken, end, abort, update, awaitEnded)
        : { end, update, [Symbol.dispose]: end };
  } catch (error) {
    end();
    // Unlike other unconfirmed writes, the session has been removed again.
    delete (error as HeadcountError).outcome;
    throw error;
  }
  end();
  return null;
}
