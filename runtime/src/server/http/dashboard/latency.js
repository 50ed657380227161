// The latency table. Nodes report cumulative histograms, so percentiles come from the difference between two polls.
import { element, number, row, time } from "./render.js";

const WINDOW_MS = 60_000;
const HISTOGRAMS = ["resp_commands", "atomic_waits", "disk_syncs"];

/** The same threshold as in the alert rules. */
const SLOW_SECONDS = 0.5;

/** The polls within the window, oldest first, each with its histograms by node. */
let polls = [];

/** The median and the 99th percentile of the durations that `now` has and `before` lacks. */
function percentileCells(now, before) {
  const count = now.count - before.count;
  return [0.5, 0.99].map((share) => {
    if (!count) return element("td", "–", "muted number");
    const [bound] = now.buckets.find(([, upTo], index) => upTo - before.buckets[index][1] >= share * count) ?? [];
    if (!bound) return element("td", `> ${time(now.buckets.at(-1)[0])}`, "bad number");
    return element("td", `≤ ${time(bound)}`, bound > SLOW_SECONDS ? "bad number" : "number");
  });
}

/** One row for each node. */
export function latencyRows(answers) {
  const at = performance.now();
  polls = polls.filter((poll) => at - poll.at < WINDOW_MS);
  for (const [name, { latency }] of answers) {
    // A restarted node's histograms start from zero.
    const isAhead = ({ byNode }) => HISTOGRAMS.some((which) => byNode.get(name)?.[which].count > latency[which].count);
    if (polls.some(isAhead)) polls.forEach(({ byNode }) => byNode.delete(name));
  }
  polls.push({ at, byNode: new Map(answers.map(([name, { latency }]) => [name, latency])) });
  return answers.map(([name, { latency, stats }]) => {
    const before = polls.find(({ byNode }) => byNode.has(name)).byNode.get(name);
    return row(
      element("td", name),
      ...HISTOGRAMS.flatMap((which) => percentileCells(latency[which], before[which])),
      ...[stats.presence.elections, stats.presence.leader_changes].map((count) => element("td", number(count), "number")),
    );
  });
}
