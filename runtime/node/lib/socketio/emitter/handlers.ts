// The handlers with which a server accepts the requests of emitters.
//
// An old emitter cannot name an application. Old servers and those of the default application accept its requests. If
// there are none, and only one application uses the namespace, it is that application's emitter and has yet to be
// upgraded, so its events are still delivered.
import type { Node } from "../../node.js";
import type { Ending } from "../../data/presence.js";
import { type Batch, decodeBatch } from "./requests.js";
import {
  DEFAULT_APPLICATION,
  batchRequestName,
  emitRequestName,
  emitterTopic,
  oldBatchRequestName,
  upgradedRequestName,
} from "../protocol/names.js";
import { warn } from "../warnings.js";

export interface EmitterListener {
  /** The server is joining on this node. It receives the packets of Redis emitters until the result is ended. */
  open(node: Node, namespace: string): Promise<Ending>;
  /** An emitter asks this server to broadcast an event to clients. */
  emitRequested(bytes: Buffer): void;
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
  readonly #oldHandlers: Ending[] = [];
  /** Keeps the changes of the handlers in order. Undefined before `open` and after `close`. */
  #updated: Promise<void> | undefined;
  #acceptsOld = false;
  #hasWarned = false;

  constructor(node: Node, application: string, namespace: string, listener: EmitterListener) {
    this.#node = node;
    this.#application = application;
    this.#namespace = namespace;
    this.#listener = listener;
  }

  /** `isOnlyApplication` is whether all servers of the namespace are known to belong to this application. */
  async open(isOnlyApplication: boolean): Promise<void> {
    const [node, namespace, listener] = [this.#node, this.#namespace, this.#listener];
    const handlers = [
      listener.open(node, namespace),
      node.serveBytes(batchRequestName(this.#application, namespace), (bytes) =>
        listener.batchRequested(decodeBatch(bytes)),
      ),
    ];
    if (this.#application === DEFAULT_APPLICATION) {
      // A gap of unknown size is about a node that has failed, which its emitters notice themselves.
      const gap = (missed: number | undefined): void => {
        if (missed !== undefined)
          warn(
            new Error(
              `this server has missed ${String(missed)} server-side events of emitters in the namespace ${namespace}`,
            ),
          );
      };
      handlers.push(
        node.serveBytes(emitRequestName(namespace), (bytes) => listener.emitRequested(bytes)),
        node.presence
          .raw()
          .subscribe(emitterTopic(namespace), (bytes) => listener.serverEvent(bytes), { isInternal: true, gap }),
      );
    }
    this.#updated = Promise.resolve();
    this.update(isOnlyApplication);
    await Promise.all([this.#retain(this.#handlers, handlers), this.#updated]);
  }

  update(isOnlyApplication: boolean): void {
    const acceptsOld = isOnlyApplication || this.#application === DEFAULT_APPLICATION;
    if (!this.#updated || acceptsOld === this.#acceptsOld) return;
    this.#acceptsOld = acceptsOld;
    this.#updated = this.#updated.then(() => (acceptsOld ? this.#serveOld() : endAll(this.#oldHandlers)));
  }

  close(): void {
    this.#updated = undefined;
    endAll(this.#handlers);
    endAll(this.#oldHandlers);
  }

  #serveOld(): Promise<void> {
    return this.#retain(this.#oldHandlers, [
      this.#node.serveBytes(upgradedRequestName(this.#namespace), () => undefined),
      this.#node.serveBytes(oldBatchRequestName(this.#namespace), (bytes) => this.#executeOld(decodeBatch(bytes))),
    ]);
  }

  #executeOld(batch: Batch): Promise<unknown> {
    const { application = this.#application, commands } = batch;
    // A new emitter has taken this server for an old one, at the moment when it joined.
    if (application !== this.#application && (commands.length > 0 || batch.held || batch.fetch))
      throw new Error(`refused the request of an emitter of the application ${JSON.stringify(application)}`);
    if (batch.application === undefined && this.#application !== DEFAULT_APPLICATION && !this.#hasWarned) {
      this.#hasWarned = true;
      warn(
        new Error(
          `an emitter of version 0.1.5 or earlier can send events to the application ${JSON.stringify(application)}, but cannot count its sockets or change their rooms; upgrade it, and pass the option \`application\``,
        ),
      );
    }
    return this.#listener.batchRequested(batch);
  }

  /** If a node has two servers, only the first can register a handler. */
  async #retain(handlers: Ending[], registering: Promise<Ending>[]): Promise<void> {
    for (const result of await Promise.allSettled(registering))
      if (result.status === "fulfilled") handlers.push(result.value);
    if (!this.#updated) endAll(handlers);
  }
}

function endAll(handlers: Ending[]): void {
  for (const handler of handlers.splice(0)) handler.end();
}
