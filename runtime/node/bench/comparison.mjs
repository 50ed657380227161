// Compares headcount with Valkey in alternating rounds, because a shared machine's speed drifts.
import { median } from "./processes.mjs";

export const percentile = (values, share) => Float64Array.from(values).sort()[Math.floor(values.length * share)];

/** Prints the median of each result of `measure`, and the median and the range of the rounds' ratios. */
export async function compare([ours, theirs], rounds, measure) {
  const results = new Map([ours, theirs].map((stack) => [stack, []]));
  for (let round = 0; round < rounds; round++)
    for (const stack of round % 2 ? [ours, theirs] : [theirs, ours]) results.get(stack).push(await measure(stack));

  const rows = {};
  for (const name of Object.keys(results.get(ours)[0])) {
    const [headcount, Valkey] = [ours, theirs].map((stack) => results.get(stack).map((round) => round[name]));
    const ratios = headcount.map((value, round) => value / Valkey[round]);
    const [lowest, highest] = [Math.min(...ratios), Math.max(...ratios)];
    const row = { headcount: median(headcount), Valkey: median(Valkey), ratio: median(ratios), lowest, highest };
    rows[name] = Object.fromEntries(Object.entries(row).map(([column, value]) => [column, Number(value.toFixed(2))]));
  }
  console.table(rows);
}
