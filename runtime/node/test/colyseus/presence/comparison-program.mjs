// Random calls of Colyseus' presence, in a form that can be sent to another process.

class DatabaseId {
  toString() {
    return "65a1f0c2";
  }
}

/** The arguments that JSON cannot carry. */
const ODD = {
  undefined,
  nan: NaN,
  infinity: Infinity,
  minusZero: -0,
  bigint: 9007199254740993n,
  bytes: Buffer.from("7"),
  binary: Buffer.from([0, 255]),
  date: new Date(0),
  id: new DatabaseId(),
  function: () => 1,
};
const odd = (...names) => names.map((name) => ({ odd: name }));

export const decodeArgument = (argument) => (argument?.odd ? ODD[argument.odd] : argument);

/** Most calls use the keys of their own type, so that they do not all fail. */
const KEYS_BY_TYPE = { string: ["n1", "n2", "n3"], set: ["s1", "s2"], hash: ["h1", "h2"], list: ["l1", "l2", "l3"] };
const TYPED_KEYS = Object.values(KEYS_BY_TYPE).flat();
export const KEYS = [...TYPED_KEYS, "window", "", "7", "true", "ключ 🔑"];
const ODD_KEYS = ["", 7, true, null, "ключ 🔑", ["n1"], ...odd("undefined", "bytes", "id")];
const ODD_VALUES = [
  "",
  " 1",
  "007",
  "+1",
  "1.0",
  "-0",
  "9223372036854775807",
  "-9223372036854775808",
  "__proto__",
  "a\r\nb",
  "\ud800",
  1.5,
  1e21,
  true,
  null,
  ["x"],
  ...odd("undefined", "nan", "minusZero", "bigint", "bytes", "binary", "date", "id"),
];
const ODD_NUMBERS = [
  0,
  -1,
  1000.5,
  "1000",
  "x",
  "",
  null,
  2 ** 53,
  1e21,
  ...odd("undefined", "nan", "infinity", "minusZero", "bigint"),
];
const TOPICS = ["chat", "news", "p:ann", "$shop", "ipc:broadcast", "", "7", 7, "room:*", "error"];
const MESSAGES = [
  "text",
  "",
  0,
  null,
  false,
  { nested: [1, null] },
  ["like a request", "broadcast", []],
  [0, "like a reply"],
  "\ud800",
  ...odd("undefined", "nan", "date", "bytes"),
];

export function programFor({ below, pick }) {
  const rarely = (rare, usual) => pick(below(8) === 0 ? rare : usual);
  const key = (type) => rarely([...TYPED_KEYS, ...ODD_KEYS], KEYS_BY_TYPE[type] ?? TYPED_KEYS);
  const value = () => rarely(ODD_VALUES, ["a", "b", "1", 2]);
  const values = () => rarely([[], [["a", "c"]], [["a"], "b"]], [[value()], [value()], [value(), value()]]);
  const amount = () => rarely(ODD_NUMBERS, [1, 5, -2]);
  const seconds = () => rarely(ODD_NUMBERS, [1000]);
  const oneOrMany = (choose) => rarely([[], [choose(), choose()].map(String)], [choose()]);
  const ofType = (type, methods, args = () => []) => methods.map((method) => () => [[method, key(type), ...args()]]);
  const publish = () => [["publish", pick(TOPICS), pick(MESSAGES)]];

  const concurrent = [
    ...ofType("string", ["get", "incr", "incr", "decr"]),
    ...ofType("string", ["set"], () => [value()]),
    ...ofType("string", ["setex"], () => [value(), seconds()]),
    ...ofType("any", ["expire"], () => [seconds()]),
    ...["del", "exists"].map((method) => () => [[method, rarely([[], ["n1", "l1"], ["h1", "s1"]], [key("any")])]]),
    ...ofType("set", ["smembers", "scard"]),
    ...ofType("set", ["sadd", "sadd", "srem"], () => [oneOrMany(() => pick(["a", "b", 2]))]),
    ...ofType("set", ["sadd", "sismember"], () => [value()]),
    () => [["sinter", ...rarely([[], [["s1", "s2"]]], [[key("set"), key("set")]])]],
    ...ofType("hash", ["hgetall", "hlen"]),
    ...ofType("hash", ["hget"], () => [value()]),
    ...ofType("hash", ["hdel"], () => [rarely([[], ["a", "b"]], [value()])]),
    ...ofType("hash", ["hset"], () => [value(), value()]),
    ...ofType("hash", ["hincrby"], () => [value(), amount()]),
    () => [["hincrbyex", "window", pick(["a", 2]), pick([1, "5", -2]), rarely([0, -1, "1000"], [1000])]],
    // `RedisPresence` applies one half of a call whose other half fails. The second call levels that.
    () =>
      [key("hash")].flatMap((name) => [
        ["hincrbyex", name, value(), amount(), 1000],
        ["expire", name, 1000],
      ]),
    ...ofType("list", ["llen", "lpop", "rpop"]),
    ...ofType("list", ["lpush", "rpush"], values),
    publish,
    publish,
  ];
  // `RedisPresence` runs this on a connection of its own, so only awaiting gives it an order.
  const blockingPop = () => [
    "await",
    [
      "brpop",
      ...rarely([[["l1", "l2"]], []], [[key("list")], [key("list"), key("list")]]),
      rarely([-1, "x", "0.01", null], [0.01]),
    ],
    "await",
  ];
  const repeat = (count, choose) => Array.from({ length: count }, (_, index) => choose(index)).flat();

  return {
    unawaited: (count) => repeat(count, () => pick(concurrent)()),
    calls: (count) =>
      repeat(count, () => (below(50) === 0 ? blockingPop() : below(10) === 0 ? ["await"] : pick(concurrent)())),
    // Likewise.
    subscriptions: () => [
      ...repeat(6, () => [
        pick([
          ["subscribe", pick(TOPICS), below(2)],
          ["subscribe", pick(TOPICS), below(2)],
          ["unsubscribe", pick(TOPICS), below(2)],
          ["unsubscribe", pick(TOPICS)],
        ]),
      ]),
      ["subscribe", "chat", 2],
    ],
    channels: () => ["*s", "p:*", "[cn]*t", "?", "room:\\*", "", "[^m]*"].map((pattern) => ["channels", pattern]),
    burst: (count) =>
      pick([
        () => repeat(count, (index) => [["publish", "chat", index]]),
        () => [["del", "n1"], ...repeat(count / 4, () => [["incr", "n1"]]), ["get", "n1"]],
        () =>
          repeat(count / 20, (index) => [
            ["incr", `attempts:${index % 50}`],
            ["expire", `attempts:${index % 50}`, 0],
          ]),
        () => [
          ["del", "l1"],
          ...repeat(count / 8, (index) => [["rpush", "l1", index]]),
          ...repeat(count / 8, () => [["lpop", "l1"]]),
        ],
      ])(),
    /** Reads every key in every way. */
    readAll: () => KEYS.flatMap((each) => ["get", "smembers", "hgetall", "llen"].map((method) => [method, each])),
  };
}
