// Detects the gaps that pub/sub reports for a sender that this node has never met.
//
// A gap does not name its sender. Most have a cause that this node sees at about the same time, and then the positions
// of the servers show whether packets are missing: a member has ended, a new member has arrived, or a server's messages
// have a hole. Any other gap is about a node that has run without a link to this one, and that may have had a server.
import { members } from "../membership/cluster-view.js";
import { native } from "../../native/index.js";
import type { Member, Node } from "../../node.js";
import { hasStalled } from "./stalls.js";

const CHECK_INTERVAL_MS = 1_000;

/** How many checks a cause has to show after its gap. Unlike a deadline, a count survives a pause. */
const CHECKS = 3;

/** How long before its gap a cause can show, in milliseconds. */
const LEAD_MS = 2_000;

/** How long after a member went down its first gap can come, in milliseconds. */
const DOWN_GAP_MS = 60_000;

/** After a member has been up for this many milliseconds, it is assumed to have had a link. */
const LINK_MS = 2_000;

/** The same after a stall, when queued datagrams make a member seem up although it has long ended. */
const LINK_AFTER_STALL_MS = 10_000;

interface Peer {
  member: Member;
  arrivedAt: number;
  /** From when it counts as met. */
  metAt: number;
  /** When it went down or was gone. */
  endedAt: number | undefined;
  hasGreeted: boolean;
  /** Whether a gap has been attributed to it since it went down. */
  hasCausedGap: boolean;
}

export class GapCauses {
  readonly #node: Node;
  readonly #unexplained: () => void;
  /** The other members, by incarnation and name. */
  readonly #peers = new Map<string, Peer>();
  /** The gaps that await a cause, oldest first. */
  readonly #gaps: { at: number; checks: number }[] = [];
  #lastHoleAt = -Infinity;
  #timer: NodeJS.Timeout | undefined;

  constructor(node: Node, unexplained: () => void) {
    this.#node = node;
    this.#unexplained = unexplained;
    for (const member of members(node).slice(1))
      Object.assign(this.#update(member), { arrivedAt: -Infinity, metAt: -Infinity });
    node.on("member", this.#update);
  }

  close(): void {
    this.#node.off("member", this.#update);
    clearInterval(this.#timer);
  }

  /** Records that pub/sub has reported a gap without a number. It does so about once a second at most. */
  addGap(): void {
    this.#gaps.push({ at: performance.now(), checks: 0 });
    this.#timer ??= setInterval(() => this.#check(), CHECK_INTERVAL_MS).unref();
  }

  /** Records that a server on this node has sent its position. */
  addGreeting(node: string): void {
    for (const peer of this.#peers.values()) {
      if (peer.hasGreeted || native.shortName(peer.member.name) !== node) continue;
      Object.assign(peer, { hasGreeted: true, arrivedAt: performance.now(), metAt: -Infinity });
    }
  }

  /** Records that messages of a server are missing, and will be fetched or reported. */
  addHole(): void {
    this.#lastHoleAt = performance.now();
  }

  readonly #update = (member: Member): Peer => {
    const now = performance.now();
    const key = `${member.incarnation} ${member.name}`;
    const known = this.#peers.get(key);
    const isNew = !known || (known.member.state === "gone" && member.state === "up");
    const metAt = now + (hasStalled() ? LINK_AFTER_STALL_MS : LINK_MS);
    const peer: Peer = isNew
      ? { member, arrivedAt: now, metAt, endedAt: undefined, hasGreeted: false, hasCausedGap: false }
      : known;
    if (isNew || member.state !== peer.member.state)
      Object.assign(peer, { member, endedAt: member.state === "up" ? undefined : now, hasCausedGap: false });
    this.#peers.set(key, peer);
    for (const [other, { member: last, endedAt = now }] of this.#peers)
      if (last.state === "gone" && now - endedAt > DOWN_GAP_MS) this.#peers.delete(other);
    return peer;
  };

  #check(): void {
    for (const gap of this.#gaps) gap.checks++;
    const due = this.#gaps.splice(0, this.#gaps.filter(({ checks }) => checks >= CHECKS).length);
    if (this.#gaps.length === 0) {
      clearInterval(this.#timer);
      this.#timer = undefined;
    }
    if (due.filter(({ at }) => !this.#attribute(at)).length > 0) this.#unexplained();
  }

  /** Returns whether the gap at this time has a cause. */
  #attribute(gapAt: number): boolean {
    let hasCause = this.#lastHoleAt >= gapAt - LEAD_MS;
    for (const peer of this.#peers.values()) {
      const { member, arrivedAt, metAt, endedAt, hasCausedGap } = peer;
      if (endedAt === undefined) {
        hasCause ||= arrivedAt >= gapAt - LEAD_MS;
        continue;
      }
      const lead = member.state === "down" && !hasCausedGap ? DOWN_GAP_MS : LEAD_MS;
      if (metAt <= endedAt && endedAt >= gapAt - lead) hasCause = peer.hasCausedGap = true;
    }
    return hasCause;
  }
}
