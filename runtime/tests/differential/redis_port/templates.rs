//! Random Redis commands, generated from templates.
//!
//! headcount stores sorted sets as hashes, so they use separate keys. Commands with random or
//! time-dependent replies are only used in forms whose reply is deterministic.

use proptest::prelude::*;
use proptest::sample::{Index, select};

/// A lowercase word in a template is a placeholder for one of its [`choices`].
const TEMPLATES: &str = "
    GET k | MGET k k k | STRLEN k | GETRANGE k i i | SET k v | SET k n | SET k v set | SET k n set \
                         set
    SET k v set life | SET k v life | SETEX k s v | PSETEX k ms v | MSET k v k n | MSET k v k | \
                         GETEX k
    GETEX k PERSIST | GETEX k EX 1000 | GETEX k PXAT 1 | SETNX k v | GETSET k v | GETDEL k | \
                         APPEND k v
    SETRANGE k i v | INCR k | DECR k | INCRBY k n | DECRBY k n | EXISTS k k | TOUCH k z | TYPE k | \
                         KEYS glob
    SCAN 0 MATCH glob COUNT 1000 | DBSIZE | DEL k k | UNLINK k | DEL z | EXPIRETIME none | EXPIRE \
                         k s | PEXPIRE k ms
    EXPIREAT k at if | PEXPIREAT k atms if if | PERSIST k | TTL k | EXPIRE z s | TTL z | HGET k v \
                         | HMGET k v v
    HGETALL k | HKEYS k | HVALS k | HLEN k | HEXISTS k v | HSTRLEN k v | HRANDFIELD k 1000 | HSCAN \
                         k 0 COUNT 1000
    HSET k v v | HSET k v n v n | HSET k v v v | HMSET k v v | HDEL k v v | HSETNX k v v | HINCRBY \
                         k v n | SMEMBERS k
    SISMEMBER k v | SMISMEMBER k v v | SCARD k | SRANDMEMBER k 1000 | SSCAN k 0 MATCH glob COUNT \
                         1000 | SINTER k k
    SUNION k k | SDIFF k k | SINTERCARD 2 k k LIMIT i | SADD k v v v | SADD k v | SREM k v v | \
                         SINTERSTORE k k k
    SUNIONSTORE k k k | SDIFFSTORE k k k | SPOP k 1000 | SPOP k 0 | LLEN k | LRANGE k i i | LRANGE \
                         k 0 -1 | LINDEX k i
    LPOS k v | LPOS k v RANK i COUNT i | LPOS k v MAXLEN i | LPUSH k v v | RPUSH k v v v | RPUSH k \
                         v v | LPUSHX k v
    RPUSHX k v | LTRIM k i i | LREM k i v | LPOP k | RPOP k | LPOP k i | RPOP k i | LMPOP 2 k k end
    LMPOP 1 k end COUNT i | ZSCORE z v | ZMSCORE z v v | ZCARD z | ZRANDMEMBER z 1000 | ZCOUNT z b \
                         b | ZRANK z v
    ZREVRANK z v | ZRANGE z i i | ZRANGE z 0 -1 WITHSCORES | ZRANGE z i i REV | ZRANGE z b b \
                         BYSCORE LIMIT i i
    ZRANGE z b b BYSCORE REV WITHSCORES | ZRANGE z i i LIMIT i i | ZREVRANGE z i i WITHSCORES | \
                         ZRANGEBYSCORE z b b
    ZREVRANGEBYSCORE z b b LIMIT i i | ZADD z i v i v i v | ZADD z i v i v | ZADD z CH i v i v | \
                         ZADD z add i v
    ZADD z add add CH i v i v | ZADD z INCR i v | ZADD z 2.0 v | ZADD z x v | ZADD z crowd | ZREM \
                         z v v
    ZREMRANGEBYRANK z i i | ZREMRANGEBYSCORE z b b | ZINCRBY z i v | ZPOPMIN z | ZPOPMAX z | \
                         ZPOPMIN z i | ZPOPMAX z i
    PUBLISH v v | SPUBLISH v v | PUBSUB NUMSUB v v | PUBSUB CHANNELS glob | PUBSUB NUMPAT | PING | \
                         PING v | ECHO v
    SELECT 0 | UNSUBSCRIBE v | PUNSUBSCRIBE | UNWATCH | EXEC | DISCARD | GET | HSET k v | CLIENT \
                         GETNAME
    MULTI ; SET k v ; SADD k v ; GET k ; EXPIRE k s ; EXEC | MULTI ; LPUSH k v ; LTRIM k 0 2 ; \
                         LRANGE k 0 -1 ; EXEC
    MULTI ; HINCRBY a v i ; EXPIRE a s ; EXEC | MULTI ; INCR c ; EXPIRE c s ; EXEC | MULTI ; LPOP \
                         k i ; EXEC
    MULTI ; EXEC | MULTI ; SET k v ; GET ; EXEC | MULTI ; SET k v ; MULTI ; PING ; DISCARD
    ZADD z f v f v | ZADD z CH f v | ZADD z add f v | ZADD z add add CH f v f v | ZINCRBY z f v
    ZADD z add INCR f v | ZADD z add INCR i v | ZCOUNT z f f | ZRANGEBYSCORE z f b WITHSCORES
    MULTI ; ZADD z i v ; ZREVRANK z v ; EXEC";

/// A placeholder's values, separated by `|`. Expiry times are minutes away or in the past.
fn choices(word: &str) -> String {
    match word {
        "k" => "a|a|a|b|b|c|",
        "z" => "z|z|z|y",
        "v" => "a|b|c|1|2|-7||\r\n\0",
        "n" => "1|-1|7|0|x|01|1.0|9223372036854775808",
        "i" => "0|0|1|1|2|3|-1|-1|-2|-5|9",
        "b" => "-inf|+inf|-inf|inf|0|1|(1|(2|2.5|(-1.5|9|x",
        "f" => {
            "0.1|0.2|-1.5|2.5|.5|2.|+3|007|-0|1e3|1E-7|1e300|1.7e308|5e-324|inf|-inf|+Infinity|\
             0x10|-0x1.8p1|0X.8|nan|1e999|1e-999|0e999|1e|0x|1_0|--1"
        }
        "s" => "1000|5000|0|-1",
        "ms" => "1000000|5000000|0|-1",
        "at" => "4000000000|4000000001|1",
        "atms" => "4000000000000|4000000000999|-1",
        "if" => "NX|XX|GT|LT|gt",
        "set" => "NX|XX|GET|KEEPTTL|xx",
        "life" => "EX 1000|PX 1000001|EXAT 4000000000|PXAT 4000000000001|EX 0|PX x|EX",
        "add" => "NX|XX|GT|LT",
        "end" => "LEFT|RIGHT|UP",
        "glob" => "*|[ab]|?|a*",
        "crowd" => {
            return (0..80)
                .map(|n| format!("{} m{n}", n % 7 - 2))
                .collect::<Vec<_>>()
                .join(" ");
        }
        literal => literal,
    }
    .to_owned()
}

/// Sequences of commands, each with space-separated arguments.
pub(super) fn sequences() -> impl Strategy<Value = Vec<String>> {
    let templates: Vec<&str> = TEMPLATES
        .split(['|', '\n'])
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .collect();
    let filled = (select(templates), any::<[Index; 16]>()).prop_map(|(template, random)| {
        let fill = |(word, random): (&str, &Index)| {
            (*random.get(&choices(word).split('|').collect::<Vec<_>>())).to_owned()
        };
        template
            .split(' ')
            .zip(random.iter().cycle())
            .map(fill)
            .collect::<Vec<_>>()
            .join(" ")
    });
    prop::collection::vec(filled, 0..80).prop_map(|all| {
        all.iter()
            .flat_map(|it| it.split(" ; "))
            .map(str::to_owned)
            .collect()
    })
}
