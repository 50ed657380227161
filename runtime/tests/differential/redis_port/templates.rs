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
    SETRANGE k i v | INCR k | DECR k | INCRBY k n | DECRBY k n | EXISTS k k | TOUCH k z | TYPE k | TYPE z | \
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
    MULTI ; ZADD z i v ; ZREVRANK z v ; EXEC
    ZADD l 0 v 0 v 0 v | ZRANGEBYLEX l lex lex | ZREVRANGEBYLEX l lex lex LIMIT i i
    ZLEXCOUNT l lex lex | ZRANGE l lex lex BYLEX LIMIT i i | ZRANGE l lex lex BYLEX REV
    ZRANGEBYLEX l - + WITHSCORES | SADD e v v | ZUNION 2 ze ze WITHSCORES | ZUNION i ze ze
    ZUNION 2 ze ze WEIGHTS weight weight AGGREGATE agg WITHSCORES | ZINTER 2 ze ze WEIGHTS weight
    ZINTER 2 ze ze WEIGHTS weight weight AGGREGATE agg WITHSCORES | ZDIFF 2 ze ze WITHSCORES
    ZDIFF 3 ze ze ze | ZDIFF 1 z WEIGHTS 1 | ZINTERCARD 2 ze ze LIMIT i
    GETBIT k offset | BITCOUNT k | BITCOUNT k i i | BITCOUNT k i i unit | BITPOS k bit | BITPOS k bit i
    BITPOS k bit i i | BITPOS k bit i i unit | BITFIELD_RO k GET int offset";

/// Commands and transactions that only primary mode accepts. Outside a transaction, a blocking
/// command always follows a write that lets it return at once.
const PRIMARY_TEMPLATES: &str = "
    RPUSH k v v v v | LPUSH k v v v | LRANGE k 0 -1 | ZADD z i v i v i v | TYPE z
    LMOVE k k end end | RPOPLPUSH k k | LSET k i v ; LRANGE k 0 -1
    LINSERT k side v v ; LRANGE k 0 -1 | RPUSH q v v v ; LSET q i v ; LRANGE q 0 -1
    LPUSH q v v v ; LINSERT q side v v ; LRANGE q 0 -1 | LMOVE q q end end ; LRANGE q 0 -1
    RPUSH q v ; BLMOVE q k end end 0 | RPUSH q v ; BRPOPLPUSH q k 0 | RPUSH q v ; BLPOP none q 0
    RPUSH q v v ; BLMPOP 0 2 none q end COUNT i
    RENAME k k | RENAMENX k k | RENAME z z | RENAMENX z z | COPY k k | COPY k k REPLACE
    COPY z z REPLACE | COPY k k v | SMOVE k k v | SMOVE e k v | MSETNX k v k v | MSETNX k v k
    SET g float | INCRBYFLOAT g float | INCRBYFLOAT e 1 | EXPIRE g s | TTL g | INCR g
    HINCRBYFLOAT h v step | HSET h v float | HINCRBY h v i | HGETALL h | TYPE h
    ZMPOP 2 z z extreme | ZMPOP 1 z extreme COUNT i | ZMPOP i z extreme
    ZADD y i v ; BZPOPMIN z y 0 | ZADD y i v ; BZPOPMAX z y 0
    ZADD y i v ; BZMPOP 0 2 z y extreme COUNT i | ZREMRANGEBYLEX l lex lex
    ZUNIONSTORE z 2 ze ze WEIGHTS weight weight AGGREGATE agg | ZINTERSTORE z 2 ze ze
    ZDIFFSTORE z 2 ze ze | ZUNIONSTORE z 1 ze WITHSCORES | ZUNIONSTORE z i ze
    ZRANGESTORE z z i i | ZRANGESTORE z z b b BYSCORE REV LIMIT i i | ZRANGESTORE z l lex lex BYLEX
    MULTI ; BLPOP k k wait ; BRPOP k wait ; BLMPOP wait 2 k k end COUNT 2 ; EXEC
    MULTI ; BLMOVE k k end end wait ; BRPOPLPUSH k k wait ; EXEC
    MULTI ; BZPOPMIN z z wait ; BZPOPMAX z wait ; BZMPOP wait 1 z extreme ; EXEC
    MULTI ; INCR c ; LPOP k i ; SPOP k 1000 ; LMPOP 2 k k end ; SETNX k v ; EXEC
    MULTI ; ZADD z add CH i v f v ; ZINCRBY z f v ; ZPOPMIN z i ; ZRANGE z 0 -1 WITHSCORES ; EXEC
    MULTI ; ZADD z crowd ; ZPOPMAX z ; ZRANK z m7 ; RENAME z z ; ZRANGE z i i ; EXEC
    SETBIT k offset bit ; GET k | BITOP op k k k ; GET a | BITOP op k k ; GET a
    BITFIELD k SET int offset wide GET int offset ; GET k | BITFIELD_RO k SET u8 0 1
    BITFIELD k OVERFLOW mode INCRBY int offset wide INCRBY int offset wide ; GET k
    BITFIELD k OVERFLOW mode SET int offset wide ; GET k | BITFIELD k | BITFIELD k GET u8";

/// A placeholder's values, separated by `|`. Expiry times are minutes away or in the past.
fn choices(word: &str) -> String {
    match word {
        "k" => "a|a|a|b|b|c|",
        "z" => "z|z|z|y",
        "v" => "a|b|c|1|2|-7||\r\n\0",
        "n" => "1|-1|7|0|x|01|1.0|9223372036854775808",
        "i" => "0|0|1|1|2|3|-1|-1|-2|-5|9",
        "b" => "-inf|+inf|-inf|inf|0|1|(1|(2|2.5|(-1.5|9|x||(",
        "f" => {
            "0.1|0.2|-1.5|2.5|.5|2.|+3|007|-0|1e3|1E-7|1e300|1.7e308|5e-324|inf|-inf|+Infinity|\
             0x10|-0x1.8p1|0X.8|nan|1e999|1e-999|0e999|1e|0x|1_0|--1"
        }
        "s" => "1000|5000|0|-1",
        "ms" => "1000000|5000000|0|-1",
        "at" => "4000000000|4000000001|1",
        "atms" => "4000000000000|4000000000999|9000000000000000000|-1",
        "if" => "NX|XX|GT|LT|gt",
        "set" => "NX|XX|GET|KEEPTTL|xx",
        "life" => "EX 1000|PX 1000001|EXAT 4000000000|PXAT 4000000000001|EX 0|PX x|EX",
        "add" => "NX|XX|GT|LT",
        "end" => "LEFT|RIGHT|UP",
        "ze" => "z|z|y|y|e|l|none",
        "lex" => "-|-|+|+|[a|(a|[b|(c|[1|[|(|a",
        "weight" => "1|1|2|-1|0|0.5|inf|x",
        "agg" => "SUM|MIN|MAX|sum|AVG",
        "side" => "BEFORE|AFTER|before|after|AT",
        "extreme" => "MIN|MAX|min|MID",
        "wait" => "0|0|0|1|0.5|-1|x",
        // Binary fractions, because Redis prints the rounding errors of others.
        "step" => "1|-1|0.5|-2.25|1e3|.125|+3|0x10|x",
        "float" => "1|-1|0|0.5|-2.25|1e3|.125|3.|inf|x|",
        "offset" => "0|0|1|7|8|13|64|#0|#1|#3|-1|x|4294967296",
        "bit" => "0|0|0|1|1|1|2",
        "unit" => "BIT|BIT|bit|BYTE|WORD",
        "op" => "AND|OR|XOR|NOT|and|NAND",
        "int" => "u1|u4|u8|u16|u63|i1|i5|i8|i32|i64|u64|i0",
        "wide" => "0|1|-1|15|100|-128|255|65536|4611686018427387904|-4611686018427387904|x",
        "mode" => "WRAP|SAT|SAT|FAIL|fail|STOP",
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
    sequences_of(&[TEMPLATES])
}

/// Like [`sequences`], with the commands of primary mode. They are listed twice to be as frequent
/// as the others.
pub(super) fn primary_sequences() -> impl Strategy<Value = Vec<String>> {
    sequences_of(&[TEMPLATES, PRIMARY_TEMPLATES, PRIMARY_TEMPLATES])
}

fn sequences_of(lists: &[&'static str]) -> impl Strategy<Value = Vec<String>> + use<> {
    let templates: Vec<&str> = lists
        .iter()
        .flat_map(|list| list.split(['|', '\n']))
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
