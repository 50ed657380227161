// Compiled against the package's declarations, and never run.
import { Room, defineRoom, matchMaker } from "@colyseus/core";
import { Node } from "headcount";
import {
  HeadcountDriver,
  HeadcountPresence,
  clearRoomTimer,
  drainRooms,
  durable,
  moveRoom,
  setRoomTimer,
} from "headcount/colyseus";
import { Emitter, createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";

const node = await Node.start();
node.on("member", ({ name }) => name.length);
if (!node.proceed()) node.forget("game-2");
// @ts-expect-error -- a member instead of its name
node.forget(node.me());

const lobby = node.roster<{ level: number }>("lobby");
const me = await lobby.track("alice", { level: 7 }, { signal: new AbortController().signal });
// @ts-expect-error -- wrong metadata
await me.update({ level: "8" });
// @ts-expect-error -- the metadata may be undecodable
(await lobby.get("alice")).map(({ meta }) => meta.level);
(await lobby.follow(new Set(["bob"]), ({ players }) => players.bob?.[0]?.meta?.level)).add("cat");
await node.channel("chat", { parse: String }).subscribe((line) => line.toUpperCase());

const rooms = await node.rooms("/");
const friends: readonly string[] = ["bob"];
await rooms.to(friends, 7).except(new Set(friends)).join(friends);
await rooms.to(...friends).leave(["red", 7]);
rooms.connect("alice", { packet() {} }).join(friends, "red");
// @ts-expect-error -- lists cannot be nested
rooms.to([friends]);

{
  const { signal } = new AbortController();
  await using second = await Node.start({ signal });
  const { presence } = second;
  using guard = await lobby.track("alice", { level: 7 });
  using seat = await lobby.tryTrack("alice", { level: 7 }, 2);
  using friends = await lobby.follow(["bob"], () => {});
  using subscription = await presence.raw().subscribe("bytes", (bytes) => bytes.readUInt8(), { signal });
  using session = presence.session({ signal });
  using lock = await second.lock("job", { signal });
  using board = await second.leaderboard("laps", { signal });
  using binary = (await second.rooms("/", { signal })).raw();
  using socket = binary.connect("alice", { packet: (bytes) => bytes.readUInt8(), signal });
  using place = await second.actors("pong").join("duel", "alice", { signal });
  using server = second.matchmaking("arena").serve({ address: "a", signal }, async ({ accept }) => {
    using match = await accept({}, { signal });
  });
  await guard.update({ level: 8 }, { signal });
  await second.ask("game-2", "ping", null, { signal });
  await second.ask("game-2", "ping", null, 200, { signal });
  await session.set("position", Float32Array.of(1, 2), { signal });
  await presence.del(["a", "b"], { signal });
  await presence.sadd("set", "a", "b", { signal });
  (await presence.hset("room", "map", "dust")) satisfies boolean;
  (await presence.hset("room", { map: "dust" })) satisfies number;
  (await presence.hset("room", "map", "dust", "mode", "duel")) satisfies number;
  (await presence.raw().presencesOf("lobby", "alice")).map(({ meta }) => meta.readUInt8());
  // @ts-expect-error -- a flag of Redis
  await presence.set("code", "x", { EX: 60 });
}

new HeadcountDriver(new HeadcountPresence(node));
new Server({ adapter: createAdapter(node) });

// Without type arguments, any event is allowed.
const untyped: Emitter = await Emitter.connect({ nodes: "127.0.0.1:7946" });
declare const name: string;
declare const args: unknown[];
await untyped.to("room").emit(name, ...args);
await untyped.serverSideEmit(name, 1, {});
await untyped.disconnectSockets();
await untyped.disconnectSockets(false);

interface Events {
  score: (points: number, reason?: string) => void;
  over?(): void;
}
interface ServerEvents {
  reload: (version: number) => void;
}
const typed = await Emitter.connect<Events, ServerEvents>({ nodes: "127.0.0.1:7946" });
await typed.of("/game").to("room").except("afk").volatile.emit("score", 7);
await typed.emit("over");
await typed.serverSideEmit("reload", 2);
await typed.of<{ line: (text: string) => void }>("/chat").emit("line", "hello");
// @ts-expect-error -- an unknown event
await typed.of("/game").in("room").emit("scores", 7);
// @ts-expect-error -- a wrong argument
await typed.volatile.emit("score", "7");
// @ts-expect-error -- not an event for servers
await typed.serverSideEmit("score", 7);

class Game extends Room {
  private deck = [1];

  async play(): Promise<void> {
    setRoomTimer(this, "deal", 1000, "ann");
    clearRoomTimer(this, "deal", "ann");
    // @ts-expect-error -- an object cannot be an argument
    setRoomTimer(this, "deal", 1000, {});
    (await moveRoom(this)).deal();
  }

  private deal(): void {
    this.deck.pop();
  }
}
defineRoom(durable(Game, { matchMaker, fields: ["deck"], ignore: ["flash"], capacity: 10, rebalance: false }));
await drainRooms(matchMaker);
