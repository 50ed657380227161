//! Every command of the Redis port, by its cost.
//!
//! A case is a line of commands that can be repeated. The keys `hash`, `set`, `list`, `zset`, `lex`
//! and `stream`, the topic `room` and the keyspace itself are large. `KEY` stands for a large key
//! of each type, and `#` for a number that grows with each repetition.

/// In Redis, these take constant or logarithmic time.
pub(super) const CONSTANT: &str = "
    EXPIRE KEY 9000#
    PEXPIRE KEY 9000000#; EXPIREAT KEY 900000000#; PEXPIREAT KEY 900000000000# GT
    TTL KEY; PTTL KEY; EXPIRETIME KEY; PEXPIRETIME KEY
    PERSIST KEY; EXPIRE KEY 9000 NX
    MULTI; EXPIRE KEY 9000#; PERSIST KEY; EXPIRE KEY 9000; EXEC
    WATCH KEY; UNWATCH; WATCH KEY; MULTI; DISCARD; WATCH KEY; MULTI; EXISTS KEY; EXEC
    EXISTS KEY; TOUCH KEY; TYPE KEY; MEMORY USAGE KEY
    MGET KEY; SETNX KEY v; SET KEY v NX
    MSETNX KEY v; RENAMENX KEY key1; COPY KEY key1
    EVAL redis.call('EXPIRE',KEYS[1],9000#) 1 KEY
    DBSIZE; RANDOMKEY; SCAN 0; SCAN 0 TYPE list
    INFO

    SET s v; GET s; STRLEN s; GETRANGE s 0 1; GETEX s EX 900; GETSET s w; GETDEL s
    SETEX s 900 v; PSETEX s 900000 v; MSET s v t w; DELEX s IFEQ v; DEL t
    APPEND s v; SETRANGE s 0 w; UNLINK s
    INCR n; DECR n; INCRBY n 2; DECRBY n 2
    INCRBYFLOAT float 0.5
    SETBIT bits # 1; BITFIELD bits INCRBY u8 0 1; BITOP NOT inverse bits
    GETBIT bits 1; BITCOUNT bits; BITPOS bits 1; BITFIELD_RO bits GET u8 0

    HGET hash m1; HMGET hash m1 m2; HLEN hash; HEXISTS hash m1; HSTRLEN hash m1
    HRANDFIELD hash; HRANDFIELD hash 3 WITHVALUES; HRANDFIELD hash -3
    HSCAN hash 0
    HSET hash m1 #; HMSET hash new 1; HDEL hash new
    HSETNX hash new# 1; HINCRBY hash m2 1
    MULTI; HINCRBY hash m2 1; EXPIRE hash 9000#; EXEC
    HINCRBYFLOAT hash m3 0.5

    SISMEMBER set m1; SMISMEMBER set m1 m2; SCARD set
    SRANDMEMBER set; SRANDMEMBER set 3; SRANDMEMBER set -3
    SSCAN set 0
    SADD set new; SREM set new
    SMOVE set few m9; SMOVE few set m9
    SINTER set few; SDIFF few set; SINTERCARD 2 set few; SINTERCARD 2 set set LIMIT 2
    SINTERSTORE result set few; SDIFFSTORE result few set
    SPOP set; SPOP set 2

    LLEN list; LINDEX list 0; LINDEX list -1; LRANGE list 0 2; LRANGE list -3 -1
    LPOS list m2; LPOS list none RANK -1 MAXLEN 3
    LPUSH list a; RPUSH list z; LPUSHX list a; RPUSHX list z; LREM list 2 a; LREM list -2 z
    LSET list 0 first#; LPOP list
    LSET list -1 last#; RPOP list
    LINSERT list BEFORE m1# new; LINSERT list AFTER m2# new
    LTRIM list 1 -2
    LPOP list; RPOP list; LPOP list 2; LMPOP 2 none list RIGHT COUNT 2
    BLPOP none list 1; BRPOP list 1; BLMPOP 1 1 list LEFT COUNT 2
    LMOVE list list LEFT RIGHT; RPOPLPUSH list list
    BLMOVE list list LEFT RIGHT 1; BRPOPLPUSH list list 1

    ZSCORE zset m1; ZMSCORE zset m1 m2; ZCARD zset
    ZRANDMEMBER zset; ZRANDMEMBER zset 3 WITHSCORES
    ZSCAN zset 0
    ZADD zset 50 new; ZRANK zset new; ZREM zset new; ZREVRANK zset m1
    ZADD zset GT 7# m60; ZADD zset NX 0.5 new#; ZADD zset INCR 1 m61
    AWARD zset m67 match# 1
    ZINCRBY zset 1 m62; ZINCRBY zset 0.5 m63; EXPIRE zset 9000#; ZREVRANGE zset 0 9
    MULTI; ZADD zset 7# m64; ZRANGE zset -3 -1; ZREM zset m64; ZRANK zset m65; EXEC
    EVAL redis.call('ZINCRBY','zset',1,'m66')redis.call('ZRANK','zset','m66') 0
    EVAL_RO redis.call('ZRANGE','zset',0,2) 0
    ZCOUNT zset -inf +inf; ZLEXCOUNT lex - +
    ZRANGEBYSCORE zset -inf +inf LIMIT 0 3; ZREVRANGEBYSCORE zset +inf -inf LIMIT 0 3
    ZRANGEBYLEX lex - + LIMIT 0 3; ZREVRANGEBYLEX lex + - LIMIT 0 3
    ZRANGESTORE result zset 0 2
    ZINTER 2 zset few; ZDIFF 2 few zset; ZINTERCARD 2 zset lex LIMIT 2
    ZINTERSTORE result 2 zset few; ZDIFFSTORE result 2 few zset
    ZREMRANGEBYRANK zset 0 1; ZREMRANGEBYSCORE zset 9# 9#
    ZREMRANGEBYLEX lex [m# [m#
    ZPOPMIN zset; ZPOPMAX zset 2
    ZMPOP 2 none zset MIN; BZMPOP 1 1 zset MAX; BZPOPMIN none zset 1; BZPOPMAX zset 1

    XLEN stream; XINFO STREAM stream
    XRANGE stream - + COUNT 2; XREVRANGE stream + - COUNT 2; XRANGE stream 50 51
    XREAD COUNT 2 STREAMS stream 0; XREAD BLOCK 1 STREAMS stream $
    XADD stream 9000#-1 f v; XDEL stream 9000#-1
    XADD stream MINID 1# * f v; XADD stream MAXLEN 90000 * f v
    XTRIM stream MINID 2#; XTRIM stream MAXLEN 90000

    OWNED SADD set mine; OWNED HSET hash mine 1; OWNED SREM set mine; OWNED HDEL hash mine
    OWNED ZADD zset 1 mine; RECLAIM SADD set mine; RESET
    TRACK room me meta; UNTRACK room me; KICK room me
    PRESENCECOUNT room; PRESENCEOF room m5; PRESENCEPAGE room 3 AFTER m5
    PRESENCETOPICS m5; PRESENCECOUNTS ro
    PUBLISH room hello; SPUBLISH room hello
";

/// These read or write a whole collection, as in Redis.
pub(super) const LINEAR: &str = "
    KEYS none*
    HGETALL hash
    HKEYS hash
    HVALS hash
    SMEMBERS set
    SUNION set few
    ZUNION 2 zset few
    PRESENCES room
";

/// Commands that are not measured on a large key.
pub(super) const UNMEASURED: [&str; 4] = [
    // They write a whole collection, as in Redis.
    "COPY DEL FLUSHALL FLUSHDB SUNIONSTORE ZUNIONSTORE",
    // Unlike in Redis, they visit every entry, because each is replicated and merged on its own.
    "MOVE RENAME RENAMENX UNLINK",
    // They differ from `EVAL` only in how they find the script.
    "EVALSHA EVALSHA_RO",
    // They name no key.
    "ACL AUTH CLIENT COMMAND CONFIG ECHO HELLO MATCH PING PSUBSCRIBE PUBSUB PUNSUBSCRIBE QUIT \
     READONLY READWRITE ROLE SAVE SCRIPT SELECT SENTINEL SLOWLOG SSUBSCRIBE SUBSCRIBE \
     SUNSUBSCRIBE TIME UNSUBSCRIBE WAIT WAITAOF",
];
