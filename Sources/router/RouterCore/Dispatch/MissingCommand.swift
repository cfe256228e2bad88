// Advice on what to use instead of unsupported Redis commands.

enum MissingCommand {
    private static let families: [(names: String, advice: String)] = [
        (
            "GEOADD GEODIST GEOHASH GEOPOS GEOSEARCH GEOSEARCHSTORE GEORADIUS GEORADIUSBYMEMBER",
            "geo commands are not supported: use geohashes as the scores of a sorted set"
        ),
        ("FUNCTION FCALL FCALL_RO", "functions are not supported: use EVAL"),
        ("MONITOR", "MONITOR is not supported: SLOWLOG GET lists slow commands"),
        (
            "PFADD PFCOUNT PFMERGE",
            "HyperLogLog is not supported: SADD and SCARD count distinct members"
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
