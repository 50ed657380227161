// Compares headcount with Valkey in alternating rounds, because a shared machine's speed drifts.
import { median } from "./processes.mjs";

export const percentile = (values, share) => Float64Array.from(values).sort()[Math.floor(values.length * share)];

/**
 * Prints the median of each result of `measure` for each of the named stacks. For all but `Valkey`, it also prints the
 * median and the range of the rounds' ratios to that.
 */
export async function compare(stacks, rounds, measure) {
  const names = Object.keys(stacks);
  const results = Object.fromEntries(names.map((name) => [name, []]));
  for (let round = 0; round < rounds; round++)
    for (const name of round % 2 ? names : names.toReversed()) results[name].push(await measure(stacks[name]));

  const rows = {};
  for (const figure of Object.keys(results.Valkey[0])) {
    const valuesOf = (name) => results[name].map((round) => round[figure]);
    const row = (rows[figure] = Object.fromEntries(names.map((name) => [name, rounded(median(valuesOf(name)))])));
    for (const name of names.filter((it) => it !== "Valkey")) {
      const ratios = valuesOf(name).map((value, round) => value / results.Valkey[round][figure]);
      const [middle, lowest, highest] = [median(ratios), Math.min(...ratios), Math.max(...ratios)].map(rounded);
      row[`${name}: ratio`] = `${middle} (${lowest} to ${highest})`;
    }
  }
  console.table(rows);
}

const rounded = (value) => Number(value.toFixed(2));
