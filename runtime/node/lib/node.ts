// A node of the cluster that lives in this process.
import { EventEmitter } from "node:events";

import { Actors } from "./actors.js";
import { type HeadcountError, Mail, failure, nextAddress } from "./mail.js";
import { native, place } from "./native.js";
import { type NodeOptions, inOptions, toToml } from "./options.js";
import { type Ending, Presence } from "./presence.js";
import { Rooms } from "./rooms.js";

/** How long a reply is waited for, in milliseconds. */
const WITHIN = 5_000;

/** Answers a question of another node. What it throws is that node's error too, without its words. */
export type Handler = (value: unknown, from: string) => unknown;

/** What came of asking a node. */
export type Told = { reply: unknown; error?: never } | { error: string; reply?: never };

async function reply(answer: () => unknown, number: number): Promise<void> {
  try {
    const reply: unknown = await answer();
    native.reply(number, JSON.stringify(reply ?? null));
  } catch (error) {
    native.reply(number, null);
    process.emitWarning(error instanceof Error ? error : String(error));
  }
}

export interface Member {
  name: string;
  address: string;
  /** Another one after each restart. */
  incarnation: string;
  /** `down` when it is silent, `gone` when it has left or will not be waited for. */
  state: "up" | "down" | "gone";
}

export interface NodeEvents {
  /** A member is up, down or gone. */
  member: [member: Member];
  /** The node has left, or has stopped because another process has its name. */
  end: [];
}

/**
 * A node. It keeps the process running until it has left or was killed.
 *
 * ```js
 * const node = await Node.start({ name: "game-1", seeds: ["127.0.0.1:7947"] });
 * await node.ready();
 * await node.presence.sadd("lobby", "alice");
 * ```
 */
export class Node extends EventEmitter<NodeEvents> {
  readonly presence: Presence;
  /** @internal */
  readonly place = place;
  readonly #number: number;
  readonly #mail: Mail;
  #leaving?: Promise<string>;

  private constructor(number: number, mail: Mail) {
    super();
    this.#number = number;
    this.#mail = mail;
    this.presence = new Presence(native.presence(number), mail);
    mail.listen(0, {
      item: (member) => this.emit("member", JSON.parse(member as string) as Member),
      end: () => this.#end("it had stopped before"),
    });
  }

  /**
   * Resolves when the node listens and has asked its seeds once; [`ready`](Node.ready) then waits for the cluster's
   * data.
   */
  static async start(options: NodeOptions = {}): Promise<Node> {
    if (typeof options !== "object" || (options as unknown) === null) throw failure("BADOPTION", "options are an object, such as { seeds: [\"127.0.0.1:7947\"] }");
    const mail = new Mail();
    const call = nextAddress();
    let number: number | undefined;
    try {
      const started = native.start(toToml(options), () => mail.deliver(native.take(started)), call);
      number = started;
      await mail.answer(call);
      return new Node(number, mail);
    } catch (error) {
      if (number !== undefined) native.kill(number);
      throw inOptions(error as HeadcountError);
    }
  }

  /** Waits until this node has all that the cluster knew when it joined, and says from whom. */
  async ready(): Promise<string> {
    const call = nextAddress();
    native.ready(this.#number, call);
    return (await this.#mail.answer(call)) as string;
  }

  /** The members that are up or down, this node first. */
  members(): Member[] {
    return JSON.parse(native.members(this.#number)) as Member[];
  }

  /** This node. */
  me(): Member {
    return this.members()[0] as Member;
  }

  /** Where this node answers Redis clients over TCP, as `ip:port`. */
  get respAddress(): string | undefined {
    return native.respAddress(this.#number) ?? undefined;
  }

  /** Counters and gauges: those of `/stats`. */
  stats(): { presence: Record<string, number>; cluster: Record<string, unknown> } {
    return JSON.parse(native.stats(this.#number)) as ReturnType<Node["stats"]>;
  }

  /** The actors of a kind, which nodes in Rust host. */
  actors(kind: string): Actors {
    return new Actors({ node: this.#number, name: kind }, this.#mail);
  }

  /** The rooms of a namespace, such as `"/"`: sockets of all nodes, and packets to them. */
  rooms(namespace: string): Promise<Rooms> {
    return this.openRooms(namespace, Rooms);
  }

  /** @internal */
  async openRooms<Opened>(namespace: string, As: new (number: number, mail: Mail) => Opened): Promise<Opened> {
    const call = nextAddress();
    const rooms = native.openRooms(this.#number, namespace, call);
    await this.#mail.answer(call);
    return new As(rooms, this.#mail);
  }

  /**
   * Serves a name: what other nodes ask under it goes to the handler, and what that returns is their reply. Values are
   * JSON. Resolves when every live node knows.
   */
  serve(name: string, handler: Handler): Promise<Ending> {
    return this.#serve(name, false, (value, from) => handler(JSON.parse(value as string), from));
  }

  /** @internal Requests are bytes, and replies say no more than that the handler has not thrown. */
  serveBytes(name: string, handler: (value: Buffer) => void): Promise<Ending> {
    return this.#serve(name, true, (value) => {
      handler(value as Buffer);
    });
  }

  async #serve(name: string, isRaw: boolean, handler: (value: string | Buffer, from: string) => unknown): Promise<Ending> {
    const stream = nextAddress();
    native.serve(this.#number, name, isRaw, stream);
    this.#mail.listen(stream, {
      item: (question) => {
        const [number, from, value] = question as [number, string, string | Buffer];
        void reply(() => handler(value, from), number);
      },
      end: () => undefined,
    });
    await this.#mail.answer(stream);
    return {
      end: () => {
        this.#mail.forget(stream);
        native.endStream(stream);
      },
    };
  }

  /** Asks a node, for so many milliseconds at most. */
  async ask(node: string, name: string, value: unknown = null, within = WITHIN): Promise<unknown> {
    const call = nextAddress();
    native.ask(this.#number, node, name, JSON.stringify(value), within, call);
    return JSON.parse((await this.#mail.answer(call)) as string);
  }

  /** Asks all nodes that serve a name. Each has a `reply` or an `error`. */
  async askAll(name: string, value: unknown = null, within = WITHIN): Promise<Record<string, Told>> {
    const call = nextAddress();
    native.askAll(this.#number, name, JSON.stringify(value), within, call);
    const told = (await this.#mail.answer(call)) as (string | null)[];
    const all = Object.create(null) as Record<string, Told>;
    for (let at = 0; at < told.length; at += 3) {
      const [node, reply, error] = told.slice(at, at + 3) as [string, string, string | null];
      all[node] = error === null ? { reply: JSON.parse(reply) as unknown } : { error };
    }
    return all;
  }

  /**
   * Resolves when so many nodes have on disk all that this node has now. One node means this one, where it has a
   * `dataDir`. Rejects with `NOTSAVED`, at the latest after so many milliseconds.
   */
  async save(nodes = 1, within = WITHIN): Promise<void> {
    if (!Number.isInteger(nodes) || nodes < 1) throw failure("BADOPTION", `save takes a number of nodes, 1 or more, not ${String(nodes)}`);
    const call = nextAddress();
    native.save(this.#number, nodes, within, call);
    await this.#mail.answer(call);
  }

  /**
   * Says goodbye to the cluster, so that what this node owned is gone everywhere at once. Resolves with how it went, in
   * words; also when the node has ended before.
   */
  leave(): Promise<string> {
    return (this.#leaving ??= this.#leave());
  }

  async #leave(): Promise<string> {
    const call = nextAddress();
    this.#mail.forget(0);
    native.leave(this.#number, call);
    const report = (await this.#mail.answer(call)) as string;
    this.#end("");
    return report;
  }

  /** Stops the node at once, as in a crash. */
  kill(): void {
    native.kill(this.#number);
    this.#end("killed");
  }

  #end(how: string): void {
    this.#leaving ??= Promise.resolve(how);
    this.#mail.forget(0);
    this.#mail.close();
    native.kill(this.#number);
    this.emit("end");
    this.removeAllListeners();
  }
}

/** What a program may give where a node is needed: its options, or one that it has started. */
export type NodeSource = NodeOptions | Node | Promise<Node>;

/** The node, and whether it was started here: then whoever asked for it ends it too. */
export function nodeOf(source: NodeSource): { node: Promise<Node>; isOurs: boolean } {
  // Not by its class: test runners load this file again for each test, and have a `Promise` of their own.
  const given = source as Partial<Node & Promise<Node>> | null;
  if (given?.leave ?? given?.then) return { node: Promise.resolve(source as Node | Promise<Node>).then(checked), isOurs: false };
  return { node: Node.start(source as NodeOptions), isOurs: true };
}

function checked(node: Node): Node {
  if (node.place === place) return node;
  throw failure("BADOPTION", `this node was started by another copy of the package headcount than the one at ${place}; install the package once, for all that use the node`);
}
