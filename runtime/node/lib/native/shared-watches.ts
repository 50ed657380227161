// Watches of a topic's players, whose listeners share one native stream. `src/shared_watches.rs` describes its items.
import { type Dispatcher, invokeCallback, nextCallId } from "./dispatcher.js";
import { type HeadcountError, createError } from "../errors.js";
import { type NativeValue, native } from "./index.js";
import type { StartedStream } from "./streams.js";

/** Each listener parses the text itself, so that it may change the result. */
export interface WatchListener {
  item(json: string): void;
  end?: ((error?: HeadcountError) => void) | undefined;
}

export interface WatchSource {
  /** Listeners of the same kind and topic share a stream. */
  shared: { kind: string; topic: string } | undefined;
  open(stream: number, listener: number): void;
}

const watchesOfNodes = new WeakMap<Dispatcher, Map<string, SharedWatch>>();

/** Adds a listener to a watch. It is active once it has received its snapshot. */
export function startWatch(dispatcher: Dispatcher, source: WatchSource, listener: WatchListener): StartedStream {
  const watches = watchesOfNodes.get(dispatcher) ?? new Map<string, SharedWatch>();
  watchesOfNodes.set(dispatcher, watches);
  const { shared } = source;
  const name = shared && `${shared.kind} ${shared.topic}`;
  const running = name === undefined ? undefined : watches.get(name);
  if (shared && running) return running.join(shared.topic, listener);
  const [id, stream] = [nextCallId(), nextCallId()];
  source.open(stream, id);
  const watch = new SharedWatch(dispatcher, stream, () => name !== undefined && watches.delete(name));
  if (name !== undefined) watches.set(name, watch);
  return watch.add(id, listener);
}

class SharedWatch {
  readonly stream: number;
  readonly #dispatcher: Dispatcher;
  readonly #onClose: () => void;
  /** The listeners that wait for their snapshot. */
  readonly #joining = new Map<number, WatchListener>();
  readonly #listeners = new Map<number, WatchListener>();
  /** Kept until the next change. */
  #snapshot = "";
  /** Resolves with the first snapshot. */
  readonly #opened = Promise.withResolvers<undefined>();

  constructor(dispatcher: Dispatcher, stream: number, onClose: () => void) {
    this.stream = stream;
    this.#dispatcher = dispatcher;
    this.#onClose = onClose;
    dispatcher.listen(stream, { item: (item) => this.#receive(item), end: (error) => this.#end(error) });
  }

  join(topic: string, listener: WatchListener): StartedStream {
    const [dispatcher, id] = [this.#dispatcher, nextCallId()];
    const join = (): void => native.joinWatch(dispatcher.handle, this.stream, id);
    if (!dispatcher.isOnRedis) {
      join();
      return this.add(id, listener);
    }
    const started = this.add(id, listener);
    Promise.all([this.#opened.promise, dispatcher.catchUp(topic)])
      .then(join)
      .catch((error: unknown) => {
        dispatcher.reject(id, error as HeadcountError);
        started.end();
      });
    return started;
  }

  add(id: number, listener: WatchListener): StartedStream {
    this.#joining.set(id, listener);
    const end = (): void => {
      this.#dispatcher.resolve(id);
      const wasListening = this.#joining.delete(id) || this.#listeners.delete(id);
      if (wasListening && this.#joining.size + this.#listeners.size === 0) this.#close();
    };
    return { active: this.#dispatcher.waitFor(id), end };
  }

  #receive(item: NativeValue): void {
    if (typeof item === "string") {
      this.#snapshot = "";
      for (const listener of this.#listeners.values()) invokeCallback(() => listener.item(item));
      return;
    }
    this.#opened.resolve(undefined);
    const [id, snapshot] = item as [number, string | null];
    this.#snapshot = snapshot ?? this.#snapshot;
    const listener = this.#joining.get(id);
    if (!listener) return;
    this.#joining.delete(id);
    this.#listeners.set(id, listener);
    this.#dispatcher.resolve(id);
    invokeCallback(() => listener.item(this.#snapshot));
  }

  #end(error?: HeadcountError): void {
    for (const id of this.#joining.keys())
      this.#dispatcher.reject(id, error ?? createError("CLOSED", "this node has left the cluster"));
    const listeners = [...this.#listeners.values()];
    this.#joining.clear();
    this.#listeners.clear();
    this.#close();
    for (const listener of listeners) invokeCallback(() => listener.end?.(error));
  }

  #close(): void {
    this.#onClose();
    this.#dispatcher.remove(this.stream);
    native.endStream(this.stream);
  }
}
