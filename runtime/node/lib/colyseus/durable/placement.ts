// Placement of rooms that have no host.
//
// Every host computes the same plan from its replica and adopts its own share, so no coordinator is needed. Plans that
// differ for a moment do no harm, because only one host can replace a room's claim.
import type { Claim } from "./store.js";

export interface Candidate {
  term: string;
  /** The room names that the host can adopt. */
  names: string[];
  /** How many durable rooms it has. */
  load: number;
}

/** Assigns each room to the least loaded host that can run it. Returns terms by room id, without rooms that none can. */
export function plan(orphans: Claim[], candidates: Candidate[]): Map<string, string> {
  const hosts = candidates.map((candidate) => ({ ...candidate })).sort((a, b) => (a.term < b.term ? -1 : 1));
  const targets = new Map<string, string>();
  for (const { roomId, name, failedOn } of orphans.toSorted((a, b) => (a.roomId < b.roomId ? -1 : 1))) {
    let best: Candidate | undefined;
    for (const host of hosts) {
      if (host.names.includes(name) && !failedOn.includes(host.term) && (!best || host.load < best.load)) best = host;
    }
    if (!best) continue;
    best.load++;
    targets.set(roomId, best.term);
  }
  return targets;
}
