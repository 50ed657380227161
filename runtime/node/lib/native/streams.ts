// Opens the native module's streams.
import { keyName } from "./call-order.js";
import { type Dispatcher, invokeCallback, nextCallId } from "./dispatcher.js";
import type { HeadcountError } from "../errors.js";
import { type Data, type NativeValue, native } from "./index.js";
import type { Others } from "../data/presence.js";
import { type CallOptions, type Ending, type Handle, toHandle } from "../handles.js";
import { untilAborted } from "./scope.js";
import { warnRarely } from "../warnings.js";

/** Called when a stream has ended by itself or with its node. */
export type EndCallback = (error?: HeadcountError) => void;

interface StreamCallbacks {
  end?: EndCallback | undefined;
}

/** A stream that can be ended before it is active. */
export interface StartedStream extends Ending {
  /** Resolves once the stream is active, or has been ended. */
  active: Promise<unknown>;
}

/** Starts a stream, and resolves with its handle once it is active. The signal can end it, also before that. */
export function openStream(
  dispatcher: Dispatcher,
  options: StreamCallbacks & CallOptions,
  start: (callbacks: { end: EndCallback }) => StartedStream,
): Promise<Handle> {
  return dispatcher.signals.run(options.signal, async (scope) => {
    const end = (): void => {
      scope?.delete(end);
      stream.end();
    };
    const stream = start({
      end(error) {
        scope?.delete(end);
        options.end?.(error);
      },
    });
    scope?.add(end);
    try {
      await stream.active;
    } catch (error) {
      scope?.delete(end);
      throw error;
    }
    return toHandle(end);
  });
}

export function startStream(
  dispatcher: Dispatcher,
  start: (stream: number) => void,
  callbacks: StreamCallbacks,
  item: (item: NativeValue) => void,
  endNatively = (stream: number): void => native.endStream(stream),
): StartedStream {
  const stream = nextCallId();
  start(stream);
  dispatcher.listen(stream, {
    item: (value) => invokeCallback(() => item(value)),
    end: (error) => callbacks.end?.(error),
  });
  const end = (): void => {
    dispatcher.remove(stream);
    dispatcher.resolve(stream);
    endNatively(stream);
  };
  const active = dispatcher.waitFor(stream);
  active.catch(end);
  return { active, end };
}

/** Reports a gap to its callback or, without one, in a warning. */
export function reportGap(
  callbacks: Others,
  what: "subscription" | "watch",
  name: Data,
  missed: number | undefined,
): void {
  if (callbacks.gap) callbacks.gap(missed);
  else warnOfGap(what, name, missed);
}

export function warnOfGap(
  what: "subscription" | "watch" | "history subscription",
  name: Data,
  missed?: number,
  remedy = "pass a gap callback",
): void {
  const loss = missed === undefined ? "may have missed messages" : `has missed ${String(missed)} of its messages`;
  warnRarely(
    `gap in a ${what}`,
    `the ${what} for ${JSON.stringify(keyName(name).slice(0, 100))} ${loss}; to recover from that, ${remedy}`,
  );
}

/** Makes a call that the signal can cancel. */
export async function callAsStream(
  dispatcher: Dispatcher,
  start: (stream: number) => void,
  signal?: AbortSignal,
): Promise<string> {
  const stream = nextCallId();
  start(stream);
  try {
    return (await untilAborted(signal, dispatcher.waitFor(stream))) as string;
  } finally {
    dispatcher.resolve(stream);
    native.endStream(stream);
  }
}
