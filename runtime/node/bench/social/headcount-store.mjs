// The social server's shared state on rosters and channels, as the manual teaches them.

export async function openHeadcountStore({ module, hosts, ports, index, redisPort, window, countOfflineEvent }) {
  const { Node } = await import(module);
  const inCluster = {
    listen: `${hosts.listen}:${ports[index]}`,
    advertise: `${hosts.dial}:${ports[index]}`,
    saveOnLeave: false,
    seeds: ports.map((port) => `${hosts.dial}:${port}`),
    // The namespace is private, and the traffic of Redis is not encrypted either.
    requireKey: false,
  };
  const node = await Node.start(redisPort ? { backend: `redis://${hosts.dial}:${redisPort}` } : inCluster);
  await node.ready();
  const seatOptions = window > 0 ? { reconnectWindow: window } : {};
  const online = node.roster("online", { ...seatOptions, reportOffline: window > 0 });
  const saveLastSeen = ({ key, since }) => node.presence.hset("last-seen", key, since).then(countOfflineEvent);
  if (window > 0) await online.onOffline(saveLastSeen, { after: window });
  const playersIn = async (room) => Object.keys(await node.roster(room).list());

  return {
    async login({ name, friends, reply, notify }, status) {
      const connection = window > 0 ? new AbortController() : undefined;
      const me = await online.track(name, status, { signal: connection?.signal });
      const follower = await online.follow(friends, (update) =>
        (update.snapshot ? reply : notify)(JSON.stringify(update)),
      );
      return {
        setStatus: (status) => me.update(status),
        end() {
          follower.end();
          if (connection) connection.abort("the socket has closed");
          else me.end();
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
      const seat = await node.roster(room, seatOptions).tryTrack(name, null, limit);
      return seat && { players: await playersIn(room), end: () => seat.end() };
    },

    say: (room, line) => node.channel(room).publish(line),
    listRooms: async (page) => ({ rooms: await node.presence.presenceCounts(page), online: await online.count() }),
    playersIn,
  };
}
