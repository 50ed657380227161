// What a client makes of a roster's results.
import assert from "node:assert/strict";

export const metasOf = (players) =>
  Object.fromEntries(Object.entries(players).map(([key, sessions]) => [key, sessions.map(({ meta }) => meta)]));

/** A listener that keeps a list as a browser would, and checks each update against it. */
export function mirror() {
  const players = new Map();
  const listener = (update) => {
    assert.deepEqual(Object.keys(update), ["snapshot", "players", "arrived", "gone", "count"]);
    assert.equal(update.snapshot, listener.updates.length === 0);
    const arrived = Object.keys(update.players).filter((key) => !players.has(key));
    assert.deepEqual(update.arrived.toSorted(), arrived.sort());
    for (const [key, sessions] of Object.entries(update.players)) players.set(key, sessions);
    for (const key of update.gone) assert.ok(players.delete(key), key);
    assert.equal(update.count, players.size);
    listener.updates.push(update);
  };
  return Object.assign(listener, { updates: [], metas: () => metasOf(Object.fromEntries(players)) });
}
