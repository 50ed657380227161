// What a node knows of its peers and of the time. A server continues alone after its node has stopped, so none of these
// functions fails then.
import type { HeadcountError } from "../../errors.js";
import { native } from "../../native/index.js";
import type { Member, Node } from "../../node.js";
import { wallTime } from "../../timers.js";

export function unlessStopped<Result>(read: () => Result): Result | undefined {
  try {
    return read();
  } catch (error) {
    if ((error as Partial<HeadcountError>).code === "CLOSED") return undefined;
    throw error;
  }
}

/** The cluster's time, in milliseconds since 1970. */
export const clusterTime = (node: Node): number => unlessStopped(() => node.clusterTime()) ?? wallTime();

/** Converts a recent or imminent time on this machine's clock to the cluster's time. */
export const toClusterTime = (node: Node, time: number): number => Math.round(time - wallTime() + clusterTime(node));

/** The cluster's time this many milliseconds ago. */
export const clusterTimeAgo = (node: Node, age: number): number => Math.round(clusterTime(node) - age);

/** The short names of the peers for which the node holds messages, because they are paused or cut off. */
export const heldNodes = (node: Node): string[] => unlessStopped(() => node.heldNodes()) ?? [];

/** How many milliseconds a call that does not need a peer may wait for its reply, if that is limited. */
export const patienceFor = (node: Node, peer: string): number | undefined =>
  unlessStopped(() => node.patienceFor(peer));

/** The members that are up or down. */
const members = (node: Node): Member[] => unlessStopped(() => node.members()) ?? [];

/** The state of the member with this short name. */
export const stateOf = (node: Node, name: string): Member["state"] =>
  members(node).find((member) => native.shortName(member.name) === name)?.state ?? "gone";
