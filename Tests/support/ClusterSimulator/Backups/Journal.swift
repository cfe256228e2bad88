// A client whose data shows at a glance whether a restore gave a state that existed.

import KVBase
import RESP
import SimulatedHosts
import Threads

/// Each step is one script that changes a string and a collection of every type. Their contents follow from the
/// number of steps alone, also after a step with an unknown outcome.
public final class Journal {
    public struct Step {
        public let number: Int
        /// Of a write in the middle of the step.
        public let sequencer: String
    }

    /// The collections hold the last steps, in several pages each.
    public static let window = 12
    public static let collections = ["list", "set", "zset", "hash", "stream"].map(key)
    private static let keys = [key("count"), key("marker")] + collections
    private static let padding = String(repeating: "x", count: 450)
    private static let script = """
        local n = redis.call('INCR', KEYS[1])
        local new, old = n .. ARGV[1], (n - \(window)) .. ARGV[1]
        redis.call('RPUSH', KEYS[3], new)
        redis.call('HSET', KEYS[2], 'step', n)
        redis.call('SADD', KEYS[4], new)
        redis.call('ZADD', KEYS[5], n, new)
        redis.call('HSET', KEYS[6], n, new)
        redis.call('XADD', KEYS[7], 'MAXLEN', \(window), n .. '-0', 'step', new)
        if n > \(window) then
          redis.call('LPOP', KEYS[3])
          redis.call('SREM', KEYS[4], old)
          redis.call('ZREM', KEYS[5], old)
          redis.call('HDEL', KEYS[6], n - \(window))
        end
        return n
        """

    public let database: Int
    /// With the time of the reply, in nanoseconds since 1970.
    private var acknowledged: [(number: Int, time: UInt64)] = []
    public private(set) var steps: [Step] = []
    /// No more steps than this can have taken effect.
    public private(set) var attempts = 0

    public init(database: Int) { self.database = database }

    public var table: String { database == 0 ? "_keys" : "_db\(database)" }
    public var lastAcknowledged: Int { acknowledged.last?.number ?? 0 }

    /// The last step that was acknowledged by then.
    func lastAcknowledged(before time: UInt64) -> Int {
        acknowledged.last { $0.time < time }?.number ?? 0
    }

    private static func key(_ name: String) -> String { "journal{j}\(name)" }

    // MARK: Writing

    /// The commands of the next step, whose replies go to `record`.
    func beginStep() -> [[String]] {
        attempts += 1
        return [
            ["SELECT", "\(database)"],
            ["EVAL", Self.script, "\(Self.keys.count)"] + Self.keys + [Self.padding],
            ["KV.GET", Self.keys[1], "step"],
        ]
    }

    func record(_ replies: [RESPReply], at time: UInt64) {
        if case .integer(let number) = replies[1] { acknowledged.append((Int(number), time)) }
        guard let fields = replies[2].elements, let number = fields[0].text.flatMap({ Int($0) }),
            let sequencer = fields[1].text
        else { return }
        steps.append(Step(number: number, sequencer: sequencer))
    }

    /// Returns when so many more steps were acknowledged.
    public func write(_ count: Int, on cluster: SimulatedCluster) throws {
        let end = acknowledged.count + count
        try cluster.waitUntilResolved(every: .milliseconds(1)) {
            let connection = cluster.connect()
            defer { connection.close() }
            let replies = try cluster.pipeline(beginStep(), on: connection)
            record(replies, at: cluster.wallClock)
            return acknowledged.count < end ? "the journal's last step gave \(replies)" : nil
        }
    }

    // MARK: Reading

    /// The number of steps that a database holds. Fails the run unless all keys agree with it.
    public static func read(database: Int, on cluster: SimulatedCluster) throws -> Int {
        let state = try State(database: database, on: cluster)
        guard state.wrongKeys.isEmpty else {
            try cluster.fail(
                .backup,
                "database \(database) is at step \(state.count), but not \(state.wrongKeys)")
        }
        return state.count
    }

    public struct State {
        public let count: Int
        private let replies: [RESPReply]

        public init(database: Int, on cluster: SimulatedCluster) throws {
            let keys = Journal.keys
            let commands = [
                ["SELECT", "\(database)"], ["GET", keys[0]], ["HGET", keys[1], "step"],
                ["LRANGE", keys[2], "0", "-1"], ["SMEMBERS", keys[3]],
                ["ZRANGE", keys[4], "0", "-1"], ["HVALS", keys[5]], ["XRANGE", keys[6], "-", "+"],
            ]
            var replies: [RESPReply] = []
            // A router learns of a restored table shortly after the operation has ended.
            try cluster.waitUntilResolved {
                let connection = cluster.connect()
                defer { connection.close() }
                replies = Array(try cluster.pipeline(commands, on: connection).dropFirst())
                return replies[0].bytes == nil ? "database \(database) gives \(replies[0])" : nil
            }
            self.replies = replies
            count = replies[0].text.flatMap { Int($0) } ?? 0
        }

        var wrongKeys: [String] {
            (replies[1].text == "\(count)" ? [] : [Journal.keys[1]]) + wrongCollections(at: count)
        }

        /// Those that differ from what they held after that step.
        public func wrongCollections(at step: Int) -> [String] {
            let expected = (max(1, step - window + 1)...max(1, step)).map { "\($0)\(padding)" }
            let texts = replies[2...].map { ($0.elements ?? []).compactMap(\.text) }
            let entries = (replies[6].elements ?? []).compactMap {
                $0.elements?.last?.elements?.last?.text
            }
            let matches = [
                texts[0] == expected, texts[1].sorted() == expected.sorted(), texts[2] == expected,
                texts[3].sorted() == expected.sorted(), entries == expected,
            ]
            return zip(collections, matches).filter { !$1 }.map(\.0)
        }
    }
}

extension SimulatedCluster {
    /// The true time, in nanoseconds since 1970.
    public var wallClock: UInt64 { operatorProcess.inspect { Host.nanoseconds(on: .wall) } }
}
