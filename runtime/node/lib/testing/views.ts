// The condition on which a test cluster's calls resolve: every running node's view matches the faults in effect.
//
// It compares what the nodes report, and does not predict which side continues. Only a tie needs a rule here, because
// the leader's half can lack a majority for a moment before it starts a generation.
import type { Node } from "../node.js";

/** A node's view of its cluster. `ClusterView` in `presence-actor` describes the fields. */
export interface View {
  peers: [name: string, state: "up" | "connecting" | "down" | "exited"][];
  leader: string | null;
  voters: string[];
  isSettled: boolean;
  /** Identifies the writes that the node has applied. */
  writes: string;
  /** Whether it has applied the writes that it was asked about. */
  hasWrites: boolean;
}

/** Reads a node's view. `node.members()` follows it a moment later, and a peer is in transition until they agree. */
export function readView(node: Node, awaited: string[]): View {
  const view = JSON.parse(node.view(awaited)) as View;
  const peers = new Map(view.peers);
  const listed = node.members().slice(1);
  const listedUp = new Set(listed.filter(({ state }) => state === "up").map(({ name }) => name));
  for (const name of [...peers.keys(), ...listedUp])
    if (listedUp.has(name) !== (peers.get(name) === "up")) peers.set(name, "connecting");
  return { ...view, peers: [...peers] };
}

/** A member, as the test has left it. */
export interface Observed {
  name: string;
  state: "running" | "paused" | "ended";
  /** Its side of the partition. */
  side: number;
  /** A running member has none if it did not respond. */
  view: View | undefined;
}

export interface Context {
  hasIdleConnection(first: Observed, second: Observed): boolean;
  /** The last leader's view, if its half of the voters would win a tie. */
  tieBreaker: View | undefined;
}

/** The running members that one of them can reach, including itself. */
export const reachableFrom = (member: Observed, all: Observed[]): Observed[] =>
  all.filter((it) => it.state === "running" && it.side === member.side);

/** Describes the first thing that a node has yet to notice. */
export function findDiscrepancy(all: Observed[], context: Context): string | undefined {
  const running = all.filter((it) => it.state === "running");
  // Wrong members explain a missing leader, so they are reported first.
  for (const check of [checkPeers, checkLeader])
    for (const member of running) {
      const problem = member.view ? check(member, member.view, all, context) : "does not respond";
      if (problem !== undefined) return `${member.name} ${problem}`;
    }
  return undefined;
}

function checkPeers(member: Observed, view: View, all: Observed[], context: Context): string | undefined {
  const peers = new Map(view.peers);
  for (const other of all.filter((it) => it !== member)) {
    const seen = peers.get(other.name);
    const isSameSide = other.side === member.side;
    if (isSameSide && other.state === "running") {
      if (seen !== "up" || !context.hasIdleConnection(member, other)) return `is not connected to ${other.name}`;
    } else if (seen === "up" || seen === "connecting") {
      return `still considers ${other.name} up`;
    } else if (isSameSide && other.state === "ended" && seen === "down") {
      return `does not know that ${other.name} has exited`;
    }
  }
  return undefined;
}

function checkLeader(member: Observed, view: View, all: Observed[], { tieBreaker }: Context): string | undefined {
  const side = reachableFrom(member, all);
  const isOnSide = (name: string | null): boolean => side.some((it) => it.name === name);
  if (view.leader === null) {
    const winsTie =
      tieBreaker &&
      isOnSide(tieBreaker.leader) &&
      2 * tieBreaker.voters.filter(isOnSide).length >= tieBreaker.voters.length;
    const isPending = !view.isSettled || winsTie === true || side.some((it) => it.view?.leader !== null);
    return isPending ? "has no leader yet" : undefined;
  }
  const leader = side.find((it) => it.name === view.leader)?.view;
  if (leader?.leader !== view.leader) return `still follows ${view.leader}`;
  const hasSameVoters = leader.voters.join() === view.voters.join();
  return view.isSettled && hasSameVoters
    ? undefined
    : `is waiting for a change of the voters ${view.voters.join(", ")}`;
}
