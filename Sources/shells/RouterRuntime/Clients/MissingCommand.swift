// What to use instead of the commands of Redis that there are not.

enum MissingCommand {
    private static let families: [(names: String, advice: String)] = [
        (
            "LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LLEN LRANGE LINDEX LSET LINSERT LREM LTRIM LMOVE "
                + "RPOPLPUSH LMPOP LPOS BLPOP BRPOP BLMOVE BLMPOP BRPOPLPUSH SORT SORT_RO",
            "there are no lists: keep the elements in a table, which is sorted by key (HSET, KV.LIST)"
        ),
        (
            "SADD SREM SMEMBERS SISMEMBER SMISMEMBER SCARD SPOP SRANDMEMBER SMOVE SUNION SINTER SDIFF "
                + "SUNIONSTORE SINTERSTORE SDIFFSTORE SINTERCARD SSCAN",
            "there are no sets: keep the members as keys of a table (HSETNX, HEXISTS, HKEYS)"
        ),
        (
            "ZADD ZREM ZSCORE ZMSCORE ZCARD ZCOUNT ZINCRBY ZRANK ZREVRANK ZRANGE ZREVRANGE "
                + "ZRANGEBYSCORE ZREVRANGEBYSCORE ZRANGEBYLEX ZREVRANGEBYLEX ZLEXCOUNT ZRANGESTORE "
                + "ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREMRANGEBYLEX ZPOPMIN ZPOPMAX ZMPOP BZPOPMIN "
                + "BZPOPMAX BZMPOP ZRANDMEMBER ZUNION ZINTER ZDIFF ZUNIONSTORE ZINTERSTORE ZDIFFSTORE "
                + "ZINTERCARD ZSCAN GEOADD GEODIST GEOHASH GEOPOS GEOSEARCH GEOSEARCHSTORE GEORADIUS "
                + "GEORADIUSBYMEMBER",
            "there are no sorted sets: a table is sorted by key, so begin keys with the score,"
                + " padded to a fixed width (HSET, KV.LIST)"
        ),
        (
            "XADD XLEN XRANGE XREVRANGE XREAD XREADGROUP XDEL XTRIM XACK XGROUP XCLAIM XAUTOCLAIM "
                + "XPENDING XINFO XSETID",
            "there are no streams: keep the entries in a table with keys that begin with the time, and "
                + "read on from the last one (HSET, KV.LIST)"
        ),
        (
            "EVAL EVALSHA EVAL_RO EVALSHA_RO SCRIPT FUNCTION FCALL FCALL_RO",
            "there are no scripts: for compare-and-set use WATCH, MULTI and EXEC, or KV.PUT"
                + " with IF"
        ),
        (
            "PUBLISH SUBSCRIBE PSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE PUBSUB SPUBLISH SSUBSCRIBE "
                + "SUNSUBSCRIBE MONITOR",
            "clients are not notified of others' writes: have them read on from the last key that they saw "
                + "(KV.LIST), or use a message broker"
        ),
        (
            "SETBIT GETBIT BITCOUNT BITPOS BITOP BITFIELD BITFIELD_RO",
            "there are no operations on bits: GETRANGE and SETRANGE work on bytes"
        ),
        ("PFADD PFCOUNT PFMERGE", "there is no HyperLogLog: HSET and HLEN count distinct fields"),
        (
            "FLUSHALL FLUSHDB SWAPDB",
            "deleting all keys at once is not supported: use SCAN and DEL"
        ),
    ]

    private static let adviceByName: [String: String] = {
        var found: [String: String] = [:]
        for family in families {
            for name in family.names.split(separator: " ") { found[String(name)] = family.advice }
        }
        return found
    }()

    static func advice(for name: String) -> String {
        adviceByName[name.uppercased()]
            ?? "COMMAND LIST lists the supported commands, KV.HELP explains Rangekeeper's own"
    }
}
