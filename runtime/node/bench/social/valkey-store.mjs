// The social server's shared state on one Valkey, with one round trip for each call.
//
// All statuses go through one channel, which each server filters, and are forwarded as text. Each server renews a lease,
// and removes the players of servers whose lease has expired. Unlike headcount, it keeps one status for all sessions of
// a player, and neither repairs nor reports a lost notice.
//
// With a reconnect window, one sorted set has the players and seats that are away, and another the players whose offline
// events are due. The same sweep serves both.
import { Redis } from "ioredis";

/** As long as headcount's default `detection_time`. */
const LEASE_MS = 3_000;
const RENEWAL_MS = 1_000;
const SWEEP_BATCH = 500;
/** An offline event that is not acknowledged returns after this time, as in headcount. */
const REDELIVERY_MS = 30_000;

const NOW = `
  local seconds, micros = unpack(redis.call('TIME'))
  local now = seconds * 1000 + math.floor(micros / 1000)`;

const SET_STATUS = `
  local function set_status(name, text)
    redis.call('HSET', 'statuses', name, text)
    redis.call('PUBLISH', 'statuses', text)
  end`;

const REMOVE_STATUS = `
  redis.call('HDEL', 'statuses', name)
  redis.call('PUBLISH', 'statuses', cjson.encode({name}))`;

const markAway = (window) => `${NOW}
  redis.call('ZADD', 'away', now + ${window}, name)
  set_status(name, redis.call('HGET', 'statuses', name):sub(1, -2) .. ',"away"]')`;

const logOut = (window) => `${SET_STATUS}
  local function log_out(name)
    if redis.call('HINCRBY', 'sessions', name, -1) == 0 then
      redis.call('HDEL', 'sessions', name)
      ${window > 0 ? markAway(window) : REMOVE_STATUS}
    end
  end`;

/** It ends the windows that are over, and claims the offline events that are due. */
const sweepWindows = (window) => `
  local function due(key) return redis.call('ZRANGE', key, 0, now, 'BYSCORE', 'LIMIT', 0, ${SWEEP_BATCH}) end
  for _, entry in ipairs(due('away')) do
    redis.call('ZREM', 'away', entry)
    local name, room = entry:match('(.*)/(.*)')
    if room then leave_room(room, name) else
      name = entry ${REMOVE_STATUS}
      redis.call('ZADD', 'offline', now + ${window}, name)
    end
  end
  offline = due('offline')
  for _, name in ipairs(offline) do redis.call('ZADD', 'offline', now + ${REDELIVERY_MS}, name) end`;

const LEAVE_ROOM = `
  local function leave_room(room, name)
    redis.call('SREM', room, name)
    local page = room:match('.*:')
    if redis.call('HINCRBY', page, room, -1) == 0 then redis.call('HDEL', page, room) end
    redis.call('PUBLISH', room, cjson.encode({gone = {name}}))
  end`;

/** The key of each script is the set of its server's sessions and seats. */
const scripts = (window) => ({
  logIn: `${SET_STATUS}
    redis.call('SADD', KEYS[1], ARGV[1])
    redis.call('HINCRBY', 'sessions', ARGV[1], 1)
    ${window > 0 ? "redis.call('ZREM', 'away', ARGV[1]) redis.call('ZREM', 'offline', ARGV[1])" : ""}
    set_status(ARGV[1], ARGV[2])`,
  changeStatus: `${SET_STATUS}
    set_status(ARGV[1], ARGV[2])`,
  logOut: `${logOut(window)}
    if redis.call('SREM', KEYS[1], ARGV[1]) == 1 then log_out(ARGV[1]) end`,
  enterRoom: `${LEAVE_ROOM}
    local room, name, limit = unpack(ARGV)
    local has_seat = ${window > 0 ? "redis.call('ZREM', 'away', name .. '/' .. room) == 1" : "false"}
    if has_seat then leave_room(room, name) end
    if redis.call('SCARD', room) >= tonumber(limit) then return nil end
    redis.call('SADD', KEYS[1], name .. '/' .. room)
    redis.call('SADD', room, name)
    redis.call('HINCRBY', room:match('.*:'), room, 1)
    redis.call('PUBLISH', room, cjson.encode({arrived = {name}}))
    return redis.call('SMEMBERS', room)`,
  leaveRoom: `${LEAVE_ROOM}
    local room, name = unpack(ARGV)
    if redis.call('SREM', KEYS[1], name .. '/' .. room) == 1 then leave_room(room, name) end`,
  renewAndSweep: `${logOut(window)} ${LEAVE_ROOM} ${NOW}
    local offline = {}
    ${window > 0 ? sweepWindows(window) : ""}
    redis.call('ZADD', 'leases', now + ${LEASE_MS}, KEYS[1])
    local expired = redis.call('ZRANGE', 'leases', 0, now, 'BYSCORE', 'LIMIT', 0, 1)[1]
    if not expired then return {0, offline} end
    local entries = redis.call('SPOP', expired, ${SWEEP_BATCH})
    if #entries == 0 then redis.call('ZREM', 'leases', expired) end
    for _, entry in ipairs(entries) do
      local name, room = entry:match('(.*)/(.*)')
      if not room then log_out(entry)
      else ${window > 0 ? `redis.call('ZADD', 'away', now + ${window}, entry)` : "leave_room(room, name)"} end
    end
    return {#entries, offline}`,
});

export async function openValkeyStore({ hosts, redisPort, index, window, countOfflineEvent }) {
  const [redis, subscriber] = [new Redis(redisPort, hosts.dial), new Redis(redisPort, hosts.dial)];
  for (const [name, lua] of Object.entries(scripts(window))) redis.defineCommand(name, { lua, numberOfKeys: 1 });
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
    const [removed, offline] = await redis.renewAndSweep(server);
    if (offline.length > 0) {
      const lastSeen = offline.flatMap((name) => [name, Date.now() - window]);
      await execute(redis.pipeline().hset("last-seen", lastSeen).zrem("offline", offline));
      offline.forEach(countOfflineEvent);
    }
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
