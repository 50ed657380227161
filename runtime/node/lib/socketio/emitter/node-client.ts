// An emitter's client of one node, which it replaces if that node stops responding.
//
// The native module fails over by itself when a connection ends. But it takes 10 s to give up on a paused node.
import { Dispatcher, nextCallId } from "../../native/dispatcher.js";
import { type NativeValue, native } from "../../native/index.js";

/** The most ports in a range. The native module rejects a larger one. */
const MAX_PORTS = 64;

export interface ClientOptions {
  cluster: string;
  key: string | undefined;
  addresses: string[];
}

interface Handle {
  id: number;
  dispatcher: Dispatcher;
}

/** Connects to the first of these nodes that responds. */
async function dial({ cluster, key }: ClientOptions, addresses: string[]): Promise<Handle> {
  const dispatcher = new Dispatcher();
  const call = nextCallId();
  const wake = (): void => dispatcher.dispatch(native.takeForEmitter(id));
  const id: number = native.openEmitter(cluster, key, addresses, wake, call);
  try {
    await dispatcher.waitFor(call);
    return { id, dispatcher };
  } catch (error) {
    native.closeEmitter(id);
    throw error;
  }
}

/** Returns the single addresses of one that may have a port range. */
function expand(address: string): string[] {
  const [, host, first, last] = /^(.*):(\d+)-(\d+)$/.exec(address) ?? [];
  if (host === undefined) return [address];
  const length = Math.min(Number(last) - Number(first) + 1, MAX_PORTS);
  return Array.from({ length }, (_, index) => `${host}:${String(Number(first) + index)}`);
}

export class NodeClient {
  readonly #options: ClientOptions;
  #handle: Handle;

  private constructor(options: ClientOptions, handle: Handle) {
    this.#options = options;
    this.#handle = handle;
  }

  /** Connects to the first node that responds. */
  static async open(options: ClientOptions): Promise<NodeClient> {
    return new NodeClient(options, await dial(options, options.addresses));
  }

  /** Makes a call of the native module. */
  request(start: (handle: number, call: number) => void): Promise<NativeValue> {
    const call = nextCallId();
    start(this.#handle.id, call);
    return this.#handle.dispatcher.waitFor(call);
  }

  /** Moves to the node that responds soonest, and resolves with whether there is one. No request may be pending. */
  async redial(): Promise<boolean> {
    const addresses = this.#options.addresses.flatMap(expand);
    // Dialling them in turn would wait for each paused node.
    const attempts = addresses.map(async (address, index) => {
      native.closeEmitter((await dial(this.#options, [address])).id);
      return index;
    });
    try {
      const first = await Promise.any(attempts);
      const handle = await dial(this.#options, [...addresses.slice(first), ...addresses.slice(0, first)]);
      this.close();
      this.#handle = handle;
      return true;
    } catch {
      return false;
    }
  }

  close(): void {
    native.closeEmitter(this.#handle.id);
  }
}
