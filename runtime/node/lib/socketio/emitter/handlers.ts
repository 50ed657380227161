// The handlers with which a server accepts the requests of emitters.
import type { Node } from "../../node.js";
import type { Ending } from "../../data/presence.js";
import { type Batch, decodeBatch } from "./requests.js";
import { DEFAULT_APPLICATION, batchRequestName, emitterTopic, keyedRequestName } from "../protocol/names.js";
import { warn } from "../warnings.js";

export interface EmitterListener {
  /** The server is joining on this node. It receives the packets of Redis emitters until the result is ended. */
  open(node: Node, namespace: string): Promise<Ending>;
  /** An emitter asks this server to execute a batch of commands. The result is the reply. */
  batchRequested(batch: Batch): Promise<unknown>;
  /** An emitter has sent an event to all servers. */
  serverEvent(bytes: Buffer): void;
}

export class EmitterHandlers {
  readonly #node: Node;
  readonly #application: string;
  readonly #namespace: string;
  readonly #listener: EmitterListener;
  readonly #handlers: Ending[] = [];

  constructor(node: Node, application: string, namespace: string, listener: EmitterListener) {
    this.#node = node;
    this.#application = application;
    this.#namespace = namespace;
    this.#listener = listener;
  }

  async open(): Promise<void> {
    const [node, application, namespace, listener] = [this.#node, this.#application, this.#namespace, this.#listener];
    // A gap of unknown size is about a node that has failed, which its emitters notice themselves.
    const gap = (missed: number | undefined): void => {
      if (missed !== undefined)
        warn(
          new Error(
            `this server has missed ${String(missed)} server-side events of emitters in the namespace ${namespace}`,
          ),
        );
    };
    const handlers = [
      listener.open(node, namespace),
      node.serveBytes(batchRequestName(application, namespace), (bytes) => listener.batchRequested(decodeBatch(bytes))),
      node.presence.raw().subscribe(emitterTopic(application, namespace), (bytes) => listener.serverEvent(bytes), {
        isInternal: true,
        gap,
      }),
    ];
    if (application !== DEFAULT_APPLICATION)
      handlers.push(node.serveBytes(keyedRequestName(namespace), () => undefined));
    // If a node has two servers, only the first can register a handler.
    for (const result of await Promise.allSettled(handlers))
      if (result.status === "fulfilled") this.#handlers.push(result.value);
  }

  close(): void {
    for (const handler of this.#handlers.splice(0)) handler.end();
  }
}
