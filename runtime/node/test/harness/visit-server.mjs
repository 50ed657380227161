// A server for the checker of visits in `runtime/tests/harness/visits/`, whose `remote.rs` reads its report.
import fs from "node:fs";
import { clearInterval, setInterval } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";

import { Node } from "headcount";

const [READ_INTERVAL_MS, UPDATE_INTERVAL_MS, HANDLING_TIME_MS] = [300, 2300, 250];

const [{ options, seats, after, tabs, kicks, reportsGaps }, startedAt] = process.argv
  .slice(2)
  .map((text) => JSON.parse(text));
const now = () => (performance.timeOrigin + performance.now()) / 1000 - startedAt;
const reach = (time) => sleep(Math.max(0, time - now()) * 1000);
const reportAt = (time, ...words) => fs.writeSync(1, `${[time, ...words].join(" ")}\n`);
const report = (...words) => reportAt(now(), ...words);
const outcomeOf = (call) =>
  call.then(
    (result) => (result === false ? "failed" : "ok"),
    () => "failed",
  );

const node = await Node.start({ fromEnv: true });
await node.ready();
let leftAt;
process.once("SIGTERM", () => {
  leftAt = now();
  void node.leave().then(() => process.exit());
});
fs.writeSync(1, "ready\n");
const table = node.roster("table", { ...options, reportOffline: true });

async function openTab([tab, player, opensAt, closesAt, quits]) {
  await reach(opensAt);
  const connection = new AbortController();
  const { signal } = connection;
  report("login", tab, player);
  const login = seats
    ? table.tryTrack(`${player}`, [tab, 0], seats, { signal })
    : table.track(`${player}`, [tab, 0], { signal });
  const me = await login.catch(() => undefined);
  report("logged-in", tab, me ? "ok" : me === null ? "refused" : "failed");
  if (!me) return;

  let [version, isStopped] = [0, false];
  const updating = setInterval(async () => {
    report("update", tab);
    const outcome = await outcomeOf(me.update([tab, ++version]));
    // The end of a session resolves its pending updates.
    if (!isStopped) report("updated", tab, outcome);
  }, UPDATE_INTERVAL_MS);
  const how = await Promise.race([me.ended, reach(closesAt).then(() => (quits ? "quit" : "dropped"))]);
  clearInterval(updating);
  isStopped = true;
  // The node's thread begins to leave before this thread gets the notice.
  reportAt(how === "nodeStopped" ? leftAt : now(), "stop", tab, how);
  // Only a seat's `end` has a result.
  if (how === "quit") report("quit", tab, await outcomeOf(me.end() ?? node.replicate()));
  connection.abort();
}

async function kick([id, player, at]) {
  await reach(at);
  report("kick", id, player);
  report("kicked", id, await outcomeOf(table.kick(`${player}`)));
}

function reportView(from, players) {
  const words = ([player, sessions]) => sessions.flatMap(({ meta, away }) => [player, meta[0], away === true]);
  report("view", from, ...Object.entries(players).flatMap(words));
}

function read() {
  const from = now();
  table.list().then(
    (players) => reportView(from, players),
    () => undefined,
  );
}

/** A server can start while Redis is full or away. */
async function retry(call) {
  while ((await outcomeOf(call())) === "failed") await sleep(READ_INTERVAL_MS);
}

async function watch() {
  const players = {};
  let judging;
  const listener = (update) => {
    Object.assign(players, update.players);
    for (const player of update.gone) Reflect.deleteProperty(players, player);
    reportView(now(), players);
  };
  await retry(() => table.watch(listener, { end: () => clearInterval(judging) }));
  // A stream that misses a change is silent, so its sum is also judged without an update.
  judging = setInterval(() => reportView(now(), players), 3 * READ_INTERVAL_MS);
}

function handle({ key, since, cause, meta }) {
  report("event", key, since / 1000 - startedAt, cause, ...(meta ?? []));
  return sleep(HANDLING_TIME_MS);
}

for (const tab of tabs) if (tab[2] > now()) void openTab(tab);
for (const order of kicks) if (order[2] > now()) void kick(order);
setInterval(read, READ_INTERVAL_MS);
if (reportsGaps) void retry(() => node.channel("unrelated").subscribe(() => undefined, { gap: () => report("gap") }));
await Promise.all([watch(), retry(() => table.onOffline(handle, { after }))]);
