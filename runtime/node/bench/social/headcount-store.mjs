// The social server's shared state on rosters and channels, as the manual teaches them.
import { Node } from "headcount";

export async function openHeadcountStore({ hosts, ports, index, redisPort }) {
  const inCluster = {
    listen: `${hosts.listen}:${ports[index]}`,
    advertise: `${hosts.dial}:${ports[index]}`,
    seeds: ports.map((port) => `${hosts.dial}:${port}`),
  };
  const node = await Node.start(redisPort ? { backend: `redis://${hosts.dial}:${redisPort}` } : inCluster);
  await node.ready();
  const online = node.roster("online");
  const playersIn = async (room) => Object.keys(await node.roster(room).list());

  return {
    async login({ name, friends, reply, notify }, status) {
      const me = await online.track(name, status);
      const follower = await online.follow(friends, (update) =>
        (update.snapshot ? reply : notify)(JSON.stringify(update)),
      );
      return {
        setStatus: (status) => me.update(status),
        end() {
          follower.end();
          me.end();
        },
      };
    },

    async listen(room, notify) {
      const streams = await Promise.all([
        node.channel(room).subscribe((line) => notify(JSON.stringify(line)), { gap: () => notify('{"gap":true}') }),
        node.roster(room).watch(({ snapshot, arrived, gone }) => {
          if (!snapshot) notify(JSON.stringify({ arrived, gone }));
        }),
      ]);
      return { end: () => streams.forEach((stream) => stream.end()) };
    },

    async sit(room, name, limit) {
      const seat = await node.roster(room).tryTrack(name, null, limit);
      return seat && { players: await playersIn(room), end: () => seat.end() };
    },

    say: (room, line) => node.channel(room).publish(line),
    listRooms: async (page) => ({ rooms: await node.presence.presenceCounts(page), online: await online.count() }),
    playersIn,
  };
}
