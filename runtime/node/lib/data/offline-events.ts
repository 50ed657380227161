// A roster's offline events: the calls of its handler, and their acknowledgements.
import type { Dispatcher } from "../native/dispatcher.js";
import { type HeadcountError, createError } from "../errors.js";
import { type NativeValue, type RosterName, native } from "../native/index.js";
import type { Handle } from "../handles.js";
import { fromJson } from "../native/json-arguments.js";
import { openStream, startStream } from "../native/streams.js";
import { clearTimeout, setTimeout } from "../timers.js";
import { warnRarely } from "../warnings.js";

/** A player has gone offline. */
export interface RosterOfflineEvent<Meta> {
  key: string;
  /** When their last session stopped being connected, in milliseconds since 1970. For a lost server, it is when the others noticed that. */
  since: number;
  /**
   * Why: its `signal` aborted, `end` or `kick` was called, or its server left or was lost. It is `"unknown"` for a session
   * without `reportOffline`, and for an event that a release before 0.1.9 has stored.
   */
  cause: "dropped" | "ended" | "serverGone" | "unknown";
  /** That session's last metadata. `null` if the cause is unknown, at the memory limit, and after a crash without `reconnectWindow`. */
  meta: Meta | null;
}

export interface RosterOfflineOptions {
  /** For how many milliseconds a player must have had no session, after any reconnect window: from 1,000 to a day. */
  after: number;
  /** Ends the events when it aborts, so that another server takes over. */
  signal?: AbortSignal | undefined;
  /** Called when the node stops. */
  end?: (error?: HeadcountError) => void;
}

/** How long a stream that is ended waits for the calls of its handler. */
const DRAIN_TIMEOUT_MS = 2000;

/** A stream's roster and its delay. */
interface OpenStream {
  name: string;
  after: number;
}

const openStreams = new WeakMap<Dispatcher, Set<OpenStream>>();

/** @internal */
export async function handleOfflineEvents(
  dispatcher: Dispatcher,
  roster: RosterName,
  handler: (event: RosterOfflineEvent<unknown>) => unknown,
  options: RosterOfflineOptions,
): Promise<Handle> {
  const { after } = options;
  const running = new Set<Promise<void>>();
  let id = 0;
  let isEnded = false;

  const handle = async (json: NativeValue): Promise<void> => {
    const { number, ...event } = fromJson(json as string) as RosterOfflineEvent<unknown> & { number: number };
    let isHandled = !isEnded;
    try {
      if (!isEnded) await handler(event);
    } catch (error) {
      const reason = error instanceof Error ? error.message : "it threw a value that is not an Error";
      warnRarely("failed offline handler", `the handler of onOffline failed, so its event will return: ${reason}`);
      isHandled = false;
    }
    native.answerOffline(id, event.key, number, isHandled);
  };
  const receive = (json: NativeValue): void => {
    const call = handle(json).finally(() => running.delete(call));
    running.add(call);
  };

  return openStream(dispatcher, options, (ends) => {
    const streams = checkDelay(dispatcher, roster.name, after);
    const start = (stream: number): void => native.watchOffline(roster, after, (id = stream));
    const entry = { name: roster.name, after };
    const unregister = (): void => void streams.delete(entry);
    const onEnd = (error?: HeadcountError): void => {
      unregister();
      if (!isEnded) ends.end(error);
    };
    const stream = startStream(dispatcher, start, { end: onEnd }, receive);
    streams.add(entry);
    stream.active.catch(unregister);
    // The next handler would repeat the events whose calls are still running.
    const end = (): void => {
      isEnded = true;
      unregister();
      if (running.size === 0) {
        stream.end();
        return;
      }
      const timer = setTimeout(() => stream.end(), DRAIN_TIMEOUT_MS).unref();
      void Promise.all(running).then(() => {
        clearTimeout(timer);
        stream.end();
      });
    };
    return { active: stream.active, end };
  });
}

/** Refuses a second delay for one roster, since only one handler would get the events. Returns the node's open streams. */
function checkDelay(dispatcher: Dispatcher, name: string, after: number): Set<OpenStream> {
  const streams = openStreams.get(dispatcher) ?? new Set();
  openStreams.set(dispatcher, streams);
  for (const other of streams) {
    if (other.name !== name || other.after === after) continue;
    throw createError(
      "BADOPTION",
      `the roster ${JSON.stringify(name.slice(0, 100))} already has a handler of onOffline with another delay, and only one of them would get the events; for two jobs, use two rosters`,
    );
  }
  return streams;
}
