/// What a seed uses of programs and databases. Half of the seeds use none of it, which leaves their whole load to the
/// other commands.
struct Features {
    static let shardedDatabase = 2

    /// Collections, scripts and other commands that the leader evaluates.
    let hasPrograms: Bool
    /// Those that hold families with programs.
    let databases: [Int]
    /// Transactions use a table together with a hash that may get pages.
    let mixesTablesAndHashes: Bool
    /// Streams with consumer groups.
    let hasStreams: Bool

    init(seed: UInt64) {
        let mix = Mix(seed: ~seed)
        hasPrograms = mix.oneIn(2)
        let sharded = Self.shardedDatabase
        databases =
            hasPrograms
            ? mix.any([[0], [0], [1], [sharded], [0, 1], [0, sharded], [0, 1, sharded]]) : [0]
        mixesTablesAndHashes = hasPrograms && mix.oneIn(2)
        hasStreams = hasPrograms && mix.oneIn(3)
    }

    static func tableName(ofDatabase number: Int) -> String {
        number == 0 ? "_keys" : "_db\(number)"
    }
}
