// Seeded randomness for property tests.

/** A Lehmer generator. */
export function randomFor(seed) {
  let state = ((seed + 1) * 2654435761) % 2147483647;
  const below = (limit) => (state = (state * 48271) % 2147483647) % limit;
  return { below, pick: (items) => items[below(items.length)] };
}
