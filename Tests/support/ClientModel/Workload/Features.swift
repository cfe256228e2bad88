/// What a seed uses of format version 6 and later. Half of the seeds use none of it, which leaves their whole load to the other
/// commands.
struct Features {
    static let shardedDatabase = 2

    /// Collections, scripts and other commands that the leader evaluates.
    let hasPrograms: Bool
    /// Those that hold families with programs.
    let databases: [Int]
    /// Transactions use a table together with a hash that may get pages.
    let mixesTablesAndHashes: Bool
    /// Streams with consumer groups, which need format version 7.
    let hasStreams: Bool

    /// `formatVersion`: the initial one. A router that has missed an upgrade would refuse `SELECT`, and run the rest of
    /// the pipeline in database 0.
    init(seed: UInt64, formatVersion: Int) {
        let mix = Mix(seed: ~seed)
        hasPrograms = mix.oneIn(2)
        let sharded = Self.shardedDatabase
        databases =
            hasPrograms && formatVersion >= 6
            ? mix.any([[0], [0], [1], [sharded], [0, 1], [0, sharded], [0, 1, sharded]]) : [0]
        mixesTablesAndHashes = hasPrograms && mix.oneIn(2)
        hasStreams = hasPrograms && formatVersion >= 7 && mix.oneIn(3)
    }

    static func tableName(ofDatabase number: Int) -> String {
        number == 0 ? "_keys" : "_db\(number)"
    }
}
