/// A cell has each member followed by its score, in the order of their ranks. Scores are integers.
enum SortedSets: CollectionType {
    private typealias Entry = (score: Int, member: String)

    static let name = "zset"

    static func draw(_ target: Target) -> Command? {
        let (mix, key) = (target.mix, target.key)
        let members = Elements.someMembers(mix)
        let (member, score) = (members[0], mix.number(1...30))
        if mix.oneIn(3) { return add(key, members.map { (mix.number(1...30), $0) }) }
        return mix.command([
            "ZINCRBY": { increment(key, member, by: score) },
            "ZREM": {
                remove("ZREM", key, members.map(Elements.text)) { members.contains($0.member) }
            },
            "ZREMRANGEBYSCORE": {
                remove("ZREMRANGEBYSCORE", key, ["\(score)", "\(score + 8)"]) {
                    (score...score + 8).contains($0.score)
                }
            },
            "ZPOPMIN": { popLowest(key, count: mix.number(1...3)) },
            "ZRANGE": { getAll(key) },
            "ZCARD": { read("ZCARD", key) { .integer($0.count / 2) } },
            "ZSCORE": {
                read("ZSCORE", key, [Elements.text(member)]) { items in
                    .value(items.firstIndex(of: member).map { items[$0 + 1] })
                }
            },
            "ZRANK": {
                read("ZRANK", key, [Elements.text(member)]) { items in
                    items.firstIndex(of: member).map { .integer($0 / 2) } ?? .null
                }
            },
        ])
    }

    static func getAll(_ key: Key) -> Command {
        read("ZRANGE", key, ["0", "-1", "WITHSCORES"]) { reply(entries($0)) }
    }

    static func add(_ key: Key, _ added: [(score: Int, member: String)]) -> Command {
        update("ZADD", key, added.flatMap { ["\($0.score)", Elements.text($0.member)] }) {
            entries in
            let count = entries.count
            entries = entries.filter { old in !added.contains { $0.member == old.member } } + added
            return .integer(entries.count - count)
        }
    }

    private static func increment(_ key: Key, _ member: String, by amount: Int) -> Command {
        update("ZINCRBY", key, ["\(amount)", Elements.text(member)]) { entries in
            let score = amount + (entries.first { $0.member == member }?.score ?? 0)
            entries = entries.filter { $0.member != member } + [(score, member)]
            return .bulk("\(score)")
        }
    }

    private static func remove(
        _ command: String, _ key: Key, _ arguments: [String],
        where isRemoved: @escaping (Entry) -> Bool
    ) -> Command {
        update(command, key, arguments) { entries in
            defer { entries.removeAll(where: isRemoved) }
            return .integer(entries.count(where: isRemoved))
        }
    }

    private static func popLowest(_ key: Key, count: Int) -> Command {
        update("ZPOPMIN", key, ["\(count)"]) { entries in
            defer { entries = Array(entries.dropFirst(count)) }
            return reply(Array(entries.prefix(count)))
        }
    }

    private static func update(
        _ command: String, _ key: Key, _ arguments: [String],
        _ body: @escaping (inout [Entry]) -> Reply
    ) -> Command {
        write(command, key, arguments) { items in
            var entries = entries(items)
            let reply = body(&entries)
            items = entries.sorted { $0 < $1 }.flatMap { [$0.member, "\($0.score)"] }
            return reply
        }
    }

    private static func entries(_ items: [String]) -> [Entry] {
        stride(from: 0, to: items.count, by: 2).map { (Int(items[$0 + 1])!, items[$0]) }
    }

    private static func reply(_ entries: [Entry]) -> Reply {
        .array(entries.flatMap { [Elements.reply($0.member), .bulk("\($0.score)")] })
    }
}
