// Shared timers for periodic snapshots.
//
// A write wakes the node's thread and sends a frame to each peer, which costs more than encoding a small room. Rooms
// therefore save in groups, whose writes leave together.
import { clearInterval, setInterval } from "../../timers.js";

/** Bounds how long one timer blocks the event loop. */
export const MAX_GROUP_SIZE = 20;

interface Group {
  interval: number;
  saves: Set<() => void>;
  timer: NodeJS.Timeout;
}

const groups = new Set<Group>();

/** Calls `save` every `interval` milliseconds, the first time possibly sooner. Returns a function that ends the calls. */
export function scheduleSaves(interval: number, save: () => void): () => void {
  const group =
    [...groups].find((open) => open.interval === interval && open.saves.size < MAX_GROUP_SIZE) ?? addGroup(interval);
  group.saves.add(save);
  return () => {
    group.saves.delete(save);
    if (group.saves.size > 0) return;
    clearInterval(group.timer);
    groups.delete(group);
  };
}

function addGroup(interval: number): Group {
  const saves = new Set<() => void>();
  const timer = setInterval(() => saves.forEach((save) => save()), interval).unref();
  const group = { interval, saves, timer };
  groups.add(group);
  return group;
}
