// The social server's shared state on one Valkey, with one round trip for each call.
//
// All statuses go through one channel, which each server filters, and are forwarded as text. Each server renews a lease,
// and removes the players of servers whose lease has expired. Unlike headcount, it keeps one status for all sessions of
// a player, and neither repairs nor reports a lost notice.
import { Redis } from "ioredis";

/** As long as headcount's default `detection_time`. */
const LEASE_MS = 3_000;
const RENEWAL_MS = 1_000;
const SWEEP_BATCH = 500;

const SET_STATUS = `
  local function set_status(name, text)
    redis.call('HSET', 'statuses', name, text)
    redis.call('PUBLISH', 'statuses', text)
  end`;

const LOG_OUT = `
  local function log_out(name)
    if redis.call('HINCRBY', 'sessions', name, -1) == 0 then
      redis.call('HDEL', 'sessions', name)
      redis.call('HDEL', 'statuses', name)
      redis.call('PUBLISH', 'statuses', cjson.encode({name}))
    end
  end`;

const LEAVE_ROOM = `
  local function leave_room(room, name)
    redis.call('SREM', room, name)
    local page = room:match('.*:')
    if redis.call('HINCRBY', page, room, -1) == 0 then redis.call('HDEL', page, room) end
    redis.call('PUBLISH', room, cjson.encode({gone = {name}}))
  end`;

/** The key of each script is the set of its server's sessions and seats. */
const SCRIPTS = {
  logIn: `${SET_STATUS}
    redis.call('SADD', KEYS[1], ARGV[1])
    redis.call('HINCRBY', 'sessions', ARGV[1], 1)
    set_status(ARGV[1], ARGV[2])`,
  changeStatus: `${SET_STATUS}
    set_status(ARGV[1], ARGV[2])`,
  logOut: `${LOG_OUT}
    if redis.call('SREM', KEYS[1], ARGV[1]) == 1 then log_out(ARGV[1]) end`,
  enterRoom: `
    local room, name, limit = unpack(ARGV)
    if redis.call('SCARD', room) >= tonumber(limit) then return nil end
    redis.call('SADD', KEYS[1], name .. '/' .. room)
    redis.call('SADD', room, name)
    redis.call('HINCRBY', room:match('.*:'), room, 1)
    redis.call('PUBLISH', room, cjson.encode({arrived = {name}}))
    return redis.call('SMEMBERS', room)`,
  leaveRoom: `${LEAVE_ROOM}
    local room, name = unpack(ARGV)
    if redis.call('SREM', KEYS[1], name .. '/' .. room) == 1 then leave_room(room, name) end`,
  renewAndSweep: `${LOG_OUT} ${LEAVE_ROOM}
    local seconds, micros = unpack(redis.call('TIME'))
    local now = seconds * 1000 + math.floor(micros / 1000)
    redis.call('ZADD', 'leases', now + ${LEASE_MS}, KEYS[1])
    local expired = redis.call('ZRANGE', 'leases', 0, now, 'BYSCORE', 'LIMIT', 0, 1)[1]
    if not expired then return 0 end
    local entries = redis.call('SPOP', expired, ${SWEEP_BATCH})
    if #entries == 0 then redis.call('ZREM', 'leases', expired) end
    for _, entry in ipairs(entries) do
      local name, room = entry:match('(.*)/(.*)')
      if room then leave_room(room, name) else log_out(entry) end
    end
    return #entries`,
};

export async function openValkeyStore({ hosts, redisPort, index }) {
  const [redis, subscriber] = [new Redis(redisPort, hosts.dial), new Redis(redisPort, hosts.dial)];
  for (const [name, lua] of Object.entries(SCRIPTS)) redis.defineCommand(name, { lua, numberOfKeys: 1 });
  const server = `server:${index}`;
  const [followersOf, listenerOf] = [new Map(), new Map()];

  subscriber.on("message", (channel, text) => {
    if (channel !== "statuses") return listenerOf.get(channel)?.(text);
    const name = text.slice('["'.length, text.indexOf('"', '["'.length));
    followersOf.get(name)?.forEach((follower) => follower.notify(text));
  });
  // Its check for readiness would fail on a connection that has subscribed.
  await subscriber.ping();
  await subscriber.subscribe("statuses");

  async function keepLease() {
    const removed = await redis.renewAndSweep(server);
    setTimeout(keepLease, removed > 0 ? 0 : RENEWAL_MS);
  }
  await keepLease();

  function follow(player, friend) {
    const followers = followersOf.get(friend);
    if (followers) followers.push(player);
    else followersOf.set(friend, [player]);
  }

  function unfollow(player, friend) {
    const followers = followersOf.get(friend);
    followers[followers.indexOf(player)] = followers.at(-1);
    followers.pop();
    if (followers.length === 0) followersOf.delete(friend);
  }

  return {
    async login(player, status) {
      const { name, friends } = player;
      for (const friend of friends) follow(player, friend);
      const pipeline = redis.pipeline().logIn(server, name, JSON.stringify([name, status]));
      const [, statuses] = await execute(pipeline.hmget("statuses", friends));
      player.reply(`[${statuses.filter(Boolean).join()}]`);
      return {
        setStatus: (status) => redis.changeStatus(server, name, JSON.stringify([name, status])),
        end() {
          for (const friend of friends) unfollow(player, friend);
          redis.logOut(server, name);
        },
      };
    },

    async listen(room, notify) {
      listenerOf.set(room, notify);
      await subscriber.subscribe(room);
      return {
        end() {
          listenerOf.delete(room);
          subscriber.unsubscribe(room);
        },
      };
    },

    async sit(room, name, limit) {
      const players = await redis.enterRoom(server, room, name, limit);
      return players && { players, end: () => redis.leaveRoom(server, room, name) };
    },

    say: (room, line) => redis.publish(room, JSON.stringify(line)),

    async listRooms(page) {
      const [rooms, online] = await execute(redis.pipeline().hgetall(page).hlen("statuses"));
      return { rooms, online };
    },

    playersIn: (room) => redis.smembers(room),
  };
}

async function execute(pipeline) {
  return (await pipeline.exec()).map(([error, result]) => {
    if (error) throw error;
    return result;
  });
}
