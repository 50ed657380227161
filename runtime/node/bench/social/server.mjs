// A social server and its players. Two thirds of them sit in rooms, and the others log out and in.
//
// Players have no sockets, which would cost both stores the same. What they would receive is encoded and counted.
import { serve } from "../processes.mjs";
import { openHeadcountStore } from "./headcount-store.mjs";
import { openValkeyStore } from "./valkey-store.mjs";

const ACCOUNTS_PER_PLAYER = 4;
const FRIENDS = 50;
const SEATS = 6;
const ROOMS_PER_PAGE = 20;
/** This leaves the rooms a little over half full. */
const PLAYERS_PER_PAGE = 100;
const MAX_SEAT_ATTEMPTS = 100;
/** How many operations run at once before the measurement. */
const CONCURRENCY = 8;
/** It spreads the kinds of operations over a part of their cycle, and has no factor in common with its length. */
const CYCLE_STRIDE = 7;
/** The latency of one notice in this many is measured. */
const NOTICES_PER_SAMPLE = 7;

/** A player who is logging in or changing seats is in none of these lists. */
const [offlineAccounts, standing, seated] = [[], [], []];
const rooms = new Map();
let settings, store, random, report;

/** Returns a seeded generator of integers below a limit, so that both stores get the same load. */
function generator(seed) {
  let state = Math.imul(seed + 1, 0x9e3779b1);
  return (limit) => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return Math.floor(((state >>> 0) / 2 ** 32) * limit);
  };
}

/** Microseconds on a clock that all processes share. */
function now() {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1e6 + Math.floor(nanoseconds / 1e3);
}

const playerCount = () => settings.playersPerServer * settings.ports.length;
const randomPage = () => `room:${random(Math.ceil(playerCount() / PLAYERS_PER_PAGE))}:`;
const randomRoom = () => randomPage() + random(ROOMS_PER_PAGE);
const stamp = (operation) => `#${operation} ${settings.index} ${now()}`;
const record = (operation, start) => report.latencies[operation].push((now() - start) / 1e3);

function takeRandom(list) {
  if (list.length === 0) throw new Error("all players are waiting for the store; use a lower --rate");
  const index = random(list.length);
  [list[index], list[list.length - 1]] = [list.at(-1), list[index]];
  return list.pop();
}

function reply() {
  report.notices++;
}

/** Like `reply`, and measures the latency of statuses and lines from other servers. */
function notify(text) {
  if (++report.notices % NOTICES_PER_SAMPLE !== 0) return;
  const stamped = /#(\w+) (\d+) (\d+)/.exec(text);
  if (stamped && Number(stamped[2]) !== settings.index) record(stamped[1], Number(stamped[3]));
}

async function login() {
  const account = takeRandom(offlineAccounts);
  const [pick, friends] = [generator(account), new Set()];
  while (friends.size < FRIENDS) friends.add(`player${pick(playerCount() * ACCOUNTS_PER_PLAYER)}`);
  const player = { account, name: `player${account}`, friends: [...friends], reply, notify };
  const start = now();
  player.session = await store.login(player, { activity: "online", since: String(start) });
  record("session", start);
  return player;
}

/** A server listens to a room once, for all its players. */
async function retainRoom(name) {
  let room = rooms.get(name);
  if (!room) {
    const players = new Set();
    const opening = store.listen(name, (text) => players.forEach((player) => player.notify(text)));
    room = { name, players, opening, users: 0 };
    rooms.set(name, room);
  }
  room.users++;
  room.listener = await room.opening;
  return room;
}

function releaseRoom(room) {
  if (--room.users > 0) return;
  rooms.delete(room.name);
  room.listener.end();
}

async function sit(player) {
  for (let attempt = 0; attempt < MAX_SEAT_ATTEMPTS; attempt++) {
    const room = await retainRoom(randomRoom());
    const start = now();
    const seat = await store.sit(room.name, player.name, SEATS);
    if (seat) {
      record("seat", start);
      room.players.add(player);
      reply(JSON.stringify(seat.players));
      seated.push({ player, room, seat });
      return;
    }
    releaseRoom(room);
  }
  throw new Error(`${player.name} has found no free seat`);
}

async function read(operation, query) {
  const start = now();
  reply(JSON.stringify(await query()));
  record(operation, start);
}

const operations = {
  async session() {
    const { account, session } = takeRandom(standing);
    session.end();
    standing.push(await login());
    offlineAccounts.push(account);
  },
  status: () => seated[random(seated.length)].player.session.setStatus({ activity: "playing", since: stamp("status") }),
  seat() {
    const { player, room, seat } = takeRandom(seated);
    room.players.delete(player);
    seat.end();
    releaseRoom(room);
    return sit(player);
  },
  chat() {
    const { player, room } = seated[random(seated.length)];
    return store.say(room.name, { from: player.name, text: "good game, well played", sent: stamp("chat") });
  },
  rooms: () => read("rooms", () => store.listRooms(randomPage())),
  players: () => read("players", () => store.playersIn(randomRoom())),
};

/** Returns `count` operations in these proportions and in random order, each with a time in milliseconds. */
function schedule(weights, count, seconds) {
  const cycle = Object.entries(weights).flatMap(([name, weight]) => Array(weight).fill(operations[name]));
  // A server's share may not be a whole number of cycles, so each continues where the previous one has stopped.
  const position = (index) => ((settings.index * count + index) * CYCLE_STRIDE) % cycle.length;
  const plan = (_, index) => ({ run: cycle[position(index)], due: random(seconds * 1e6) / 1e3 });
  return Array.from({ length: count }, plan).sort((a, b) => a.due - b.due);
}

async function repeat(count, run) {
  let next = 0;
  const work = async () => {
    while (next < count) await run(next++);
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
}

function takeReport() {
  const taken = report;
  report = {
    notices: 0,
    offlineEvents: 0,
    latencies: Object.fromEntries(Object.keys(operations).map((name) => [name, []])),
  };
  return taken;
}

serve({
  async start(options) {
    settings = options;
    const accounts = playerCount() * ACCOUNTS_PER_PLAYER;
    random = generator(accounts + settings.index);
    for (let account = settings.index; account < accounts; account += settings.ports.length)
      offlineAccounts.push(account);
    takeReport();
    const countOfflineEvent = () => report.offlineEvents++;
    store = await (settings.module ? openHeadcountStore : openValkeyStore)({ ...settings, countOfflineEvent });
  },

  fill: () =>
    repeat(settings.playersPerServer, async (index) => {
      const player = await login();
      if (index % 3 === 0) standing.push(player);
      else await sit(player);
    }),

  warmUp({ weights, count }) {
    const planned = schedule(weights, count, 1);
    return repeat(count, (index) => planned[index].run());
  },

  /** Each operation starts at its time, whether or not the earlier ones have ended. */
  async play({ weights, count, seconds }) {
    const [planned, running, start] = [schedule(weights, count, seconds), [], performance.now()];
    for (const { run, due } of planned) {
      const wait = start + due - performance.now();
      if (wait > 0) await new Promise((resolve) => setTimeout(resolve, Math.ceil(wait)));
      running.push(run());
    }
    await Promise.all(running);
  },

  takeReport,
  count: async () => (await store.listRooms(randomPage())).online,
});
