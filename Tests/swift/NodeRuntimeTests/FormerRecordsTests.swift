// The cost of programs whose records are all with the former owner of a shard.

import KVBase
import LeaderCommands
import NodeCore
import RESP
import ShardCore
import Testing
import ValueCore

@testable import NodeRuntime

/// A shard of which nothing is copied yet, and its former owner.
private final class MovingShard: ProgramHost {
    struct Cost {
        var evaluations = 0
        var lookups = 0
        var fetchedBytes = 0
    }

    let now = Timestamp(milliseconds: 1)
    let loggedTime = Timestamp(milliseconds: 1)
    let partitioning = Partitioning.range
    let allowsPages = true
    let formatVersion = FormatVersion.highest
    let writeBytesMax = Int.max
    let allowsLargeReplies = true
    private(set) var budget = ProgramBudget(.standard, share: .standard, on: LoopThread())
    let lackOfSpace: DatabaseError? = nil
    let elapsed = Nanoseconds.zero
    var isObstructed: Bool { !misses.keys.isEmpty }

    func isAwaited(_ key: Bytes) -> Bool { false }

    private let owned = OwnedShard(
        shard: Shard(
            id: ShardID(1), table: TableID(1), range: .all, group: GroupID(2), epoch: Epoch(2),
            state: .active),
        partitioning: .range, phase: .importing(from: .group(GroupID(1)), floor: .zero, cursor: []))
    private let engine = LuaEngine()
    private var source: [Bytes: NewValue] = [:]
    /// Nil at rest.
    private var former: FormerRecords?
    private var misses = RecordMisses()
    private var cost = Cost()
    private var random = SeededRandom(seed: 1)

    func holds(_ key: Bytes) -> Bool { true }
    func keys(in range: KeyRange, limit: Int) throws(DatabaseError) -> KeyPage {
        throw DatabaseError(.refused, "this host cannot list keys")
    }
    func isUnchanged(_ watched: Program.WatchedKey) -> Bool { true }
    func nextRandom() -> UInt64 { random.next() }
    func nextSequencer() -> Sequencer { .zero }
    func sequencer(of key: HashedBytes) -> Sequencer? { .zero }
    func awaitEffects() {}
    func expectPages(from key: HashedBytes) { misses.expect(firstPage: key.bytes) }

    func value(of key: HashedBytes) -> NewValue? {
        cost.lookups += 1
        var value = source[key.bytes]
        if let former {
            let record = former.record(key.bytes, of: owned)
            if record == nil { misses.add(key.bytes) }
            if (record ?? nil) == nil { value = nil }
        }
        misses.didRead(byteCount: value?.content.count ?? 0)
        return value
    }

    func write(_ command: [String]) throws {
        let output = try #require(try evaluate(command))
        try #require(output.result.replies[0].first != UInt8(ascii: "-"))
        for effect in output.effects { source[effect.key.bytes] = effect.value }
    }

    /// Checks that the reply is the same at rest and during the move.
    func costs(of command: [String]) throws -> (atRest: Cost, moving: Cost) {
        cost = Cost()
        let expected = try #require(try evaluate(command)).result.replies
        try #require(expected[0].first != UInt8(ascii: "-"))
        let atRest = exchange(&cost, with: Cost())
        let keys = source.keys.sorted { compareBytes($0, $1) < 0 }
        var (budget, token) = (PageReadAheadBudget(), UInt64(0))
        former = FormerRecords()
        defer { former = nil }
        while true {
            if let output = try evaluate(command) {
                let isSame = output.result.replies == expected
                #expect(isSame)
                return (atRest, cost)
            }
            try #require(cost.evaluations < 1_000)
            let awaited = former!.enqueue(
                misses, of: owned, readAheadBytes: budget.take(after: misses))
            while let request = former!.nextRequest(for: GroupID(2), now: .origin, token: { token })
            {
                let response = respond(to: request, keys)
                former!.finish(with: response)
                token += 1
            }
            #expect(!awaited.contains { former!.isFetching($0, of: owned) })
        }
    }

    private func evaluate(_ command: [String]) throws -> ProgramRunner.Output? {
        var writer = RESPWriter(version: .two)
        writer.array(count: command.count)
        for word in command { writer.bulk(word) }
        var program = Program(version: .two)
        program.commands = writer.take()
        misses = RecordMisses()
        budget = ProgramBudget(.standard, share: .standard, on: LoopThread())
        cost.evaluations += 1
        return try ProgramRunner.run(program, on: self, scripts: engine)
    }

    private func respond(to request: ShardReadRequest, _ keys: [Bytes]) -> ShardRecords {
        var (index, high) = (0, keys.count)
        while index < high {
            let middle = (index + high) / 2
            if compareBytes(keys[middle], request.from) < 0 {
                index = middle + 1
            } else {
                high = middle
            }
        }
        var response = ShardRecords(target: request.target, token: request.token)
        var bytes = 0
        for key in keys[index...] {
            guard compareBytes(key, request.to!) < 0 else { break }
            guard bytes < request.bytesMax else {
                response.to = key
                break
            }
            let body = source[key]!.content
            response.records.append(.init(routedKey: key, sequencer: .zero, body: body))
            bytes += key.count + body.count
        }
        cost.fetchedBytes += bytes
        return response
    }
}

@Suite struct FormerRecordsTests {
    private let shard = MovingShard()

    /// Adds elements of 200 bytes, so that four fill a page.
    private func fill(_ key: String, with command: String, count: Int, size: Int = 200) throws {
        let padding = String(repeating: "x", count: size)
        let step = max(1, min(500, 500_000 / size))
        for start in stride(from: 1, through: count, by: step) {
            let numbers = start...min(count, start + step - 1)
            if command == "XADD" {
                for number in numbers {
                    try shard.write([command, key, "\(number)-0", "f", padding])
                }
                continue
            }
            let isPaired = command == "HSET" || command == "ZADD"
            let words = numbers.flatMap { (isPaired ? ["\($0)"] : []) + ["\($0)" + padding] }
            try shard.write([command, key] + words)
        }
    }

    private func expectLinearCost(
        _ command: [String], sourceLocation: SourceLocation = #_sourceLocation
    ) throws {
        let (atRest, moving) = try shard.costs(of: command)
        #expect(atRest.lookups > 500, sourceLocation: sourceLocation)
        #expect(moving.lookups <= 5 * atRest.lookups, sourceLocation: sourceLocation)
    }

    @Test(arguments: [
        ("RPUSH", "LRANGE k 0 -1"), ("LPUSH", "LRANGE k 0 -1"), ("RPUSH", "LPOS k none RANK -1"),
        ("HSET", "HGETALL k"), ("SADD", "SMEMBERS k"), ("ZADD", "ZRANGE k 0 -1"),
        ("ZADD", "ZREVRANGE k 0 -1"), ("XADD", "XRANGE k - +"), ("XADD", "XREVRANGE k + -"),
    ])
    func aWholeCollectionCostsAFewEvaluations(write: String, read: String) throws {
        try fill("k", with: write, count: 12_000)
        try expectLinearCost(read.split(separator: " ").map(String.init))
    }

    @Test(arguments: ["RPUSH", "LPUSH"]) func largePagesAreReadAheadToo(write: String) throws {
        try fill("k", with: write, count: 120, size: 50_000)
        #expect(try shard.costs(of: ["LRANGE", "k", "0", "-1"]).moving.evaluations <= 16)
    }

    @Test func aPointReadFetchesLittle() throws {
        try fill("k", with: "RPUSH", count: 12_000)
        let cost = try shard.costs(of: ["LINDEX", "k", "6000"]).moving
        #expect(cost.evaluations <= 5 && cost.fetchedBytes <= 3 * (140 << 10))
    }

    @Test func manyCollectionsAreFetchedTogether() throws {
        let keys = (1...100).map { "k\($0)" }
        for key in keys { try fill(key, with: "SADD", count: 40) }
        let script =
            "for i = 1, 100 do for _ in ipairs(redis.call('smembers', 'k' .. i)) do end end"
        for command in [["SUNION"] + keys, ["EVAL", script, "0"]] {
            #expect(try shard.costs(of: command).moving.evaluations <= 20)
        }
    }

    @Test func aScriptFindsAllItsMissingKeysAtOnce() throws {
        let script = "for i = 1, 1000 do redis.call('get', 'k' .. i) end"
        #expect(try shard.costs(of: ["EVAL", script, "0"]).moving.evaluations == 2)
    }

    /// The guessed reply to RPOP never empties the list.
    @Test func aScriptDoesNotLoopOnAGuess() throws {
        try fill("k", with: "RPUSH", count: 40)
        let script = "while redis.call('llen', 'k') > 0 do redis.call('rpop', 'k') end"
        #expect(try shard.costs(of: ["EVAL", script, "0"]).moving.evaluations <= 4)
    }
}
