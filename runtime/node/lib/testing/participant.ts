// What a test cluster needs of a member, and the member whose node runs in the test's own process.
import { Node } from "../node.js";
import { type Placement, placedOptions } from "./node-options.js";
import { type View, readView } from "./views.js";

export interface Participant {
  readonly name: string;
  readonly state: "running" | "paused" | "ended";
  /** What the test holds: a node or a server. */
  readonly handle: object;
  /** Returns nothing if the node is not ready, or does not respond. `awaited` are the `writes` of other views. */
  view(awaited: string[]): Promise<View | undefined>;
  /** Ends it as `kill -9` does. */
  kill(): Promise<void>;
}

export class EmbeddedNode implements Participant {
  readonly name: string;
  readonly handle: Node;
  state: "running" | "ended" = "running";
  #isReady = false;

  private constructor(node: Node, onEnd: () => void) {
    this.name = node.me().name;
    this.handle = node;
    node.once("end", () => {
      this.state = "ended";
      onEnd();
    });
    node.ready().then(
      () => (this.#isReady = true),
      () => undefined, // it has ended
    );
  }

  /** `onEnd` is called when the node has stopped, for whatever reason. */
  static async start(placement: Placement, onEnd: () => void): Promise<EmbeddedNode> {
    return new EmbeddedNode(await Node.start(placedOptions(placement)), onEnd);
  }

  view(awaited: string[]): Promise<View | undefined> {
    return Promise.resolve(this.#isReady && this.state === "running" ? readView(this.handle, awaited) : undefined);
  }

  kill(): Promise<void> {
    if (this.state === "running") this.handle.kill();
    return Promise.resolve();
  }
}
