// What to use instead of the commands of Redis that there are not.

enum MissingCommand {
    private static let families: [(names: String, advice: String)] = [
        (
            "LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LLEN LRANGE LINDEX LSET LINSERT LREM LTRIM LMOVE "
                + "RPOPLPUSH LMPOP LPOS BLPOP BRPOP BLMOVE BLMPOP BRPOPLPUSH SORT SORT_RO",
            "lists are not supported: keep the elements in a table, which is sorted by key (HSET, KV.LIST)"
        ),
        (
            "SADD SREM SMEMBERS SISMEMBER SMISMEMBER SCARD SPOP SRANDMEMBER SMOVE SUNION SINTER SDIFF "
                + "SUNIONSTORE SINTERSTORE SDIFFSTORE SINTERCARD SSCAN",
            "sets are not supported: keep the members as keys of a table (HSETNX, HEXISTS, HKEYS)"
        ),
        (
            "ZADD ZREM ZSCORE ZMSCORE ZCARD ZCOUNT ZINCRBY ZRANK ZREVRANK ZRANGE ZREVRANGE "
                + "ZRANGEBYSCORE ZREVRANGEBYSCORE ZRANGEBYLEX ZREVRANGEBYLEX ZLEXCOUNT ZRANGESTORE "
                + "ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREMRANGEBYLEX ZPOPMIN ZPOPMAX ZMPOP BZPOPMIN "
                + "BZPOPMAX BZMPOP ZRANDMEMBER ZUNION ZINTER ZDIFF ZUNIONSTORE ZINTERSTORE ZDIFFSTORE "
                + "ZINTERCARD ZSCAN GEOADD GEODIST GEOHASH GEOPOS GEOSEARCH GEOSEARCHSTORE GEORADIUS "
                + "GEORADIUSBYMEMBER",
            "sorted sets are not supported: a table is sorted by key, so begin keys with the"
                + " score, padded to a fixed width (HSET, KV.LIST)"
        ),
        (
            "XADD XLEN XRANGE XREVRANGE XREAD XREADGROUP XDEL XTRIM XACK XGROUP XCLAIM XAUTOCLAIM "
                + "XPENDING XINFO XSETID",
            "streams are not supported: keep the entries in a table with keys that begin with"
                + " the time, and continue reading from the last one (HSET, KV.LIST)"
        ),
        (
            "EVAL EVALSHA EVAL_RO EVALSHA_RO SCRIPT FUNCTION FCALL FCALL_RO",
            "scripts are not supported: for compare-and-set use WATCH, MULTI and EXEC, or"
                + " KV.PUT with IF"
        ),
        ("MONITOR", "MONITOR is not supported: SLOWLOG GET lists slow commands"),
        (
            "SETBIT GETBIT BITCOUNT BITPOS BITOP BITFIELD BITFIELD_RO",
            "bit operations are not supported: GETRANGE and SETRANGE work on bytes"
        ),
        (
            "PFADD PFCOUNT PFMERGE",
            "HyperLogLog is not supported: HSET and HLEN count distinct fields"
        ),
        (
            "MOVE SWAPDB",
            "two databases cannot change atomically: use COPY with DB, then DEL"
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
