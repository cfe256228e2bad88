// A checked workload for tests with crashes: contended registers, and inserts of new keys.

import RESP
import Testing

/// Keys start with "r" and "i", on either side of a `ModelTable`'s own records.
final class Traffic {
    private static let registerKeys = (0..<24).map { key($0, prefix: "r") }

    private(set) var errors: [String] = []
    private let cluster: TestCluster
    private let registerTable: String
    private let insertTable: ModelTable
    private var registers: [String: Register] = [:]
    /// Inserts that failed, but may have been applied.
    private var uncertainInserts = Records()
    private var writeCount = 0
    private var acknowledgedPuts = 0
    private lazy var registerClients = ClientLoops(cluster, count: 6, pauseMillisMax: 80) {
        [unowned self] _ in
        let key = Self.registerKeys[cluster.random(below: Self.registerKeys.count)]
        return cluster.random(below: 2) == 0 ? put(key) : get(key)
    }
    private lazy var insertClients = ClientLoops(cluster, count: 2, pauseMillisMax: 30) {
        [unowned self] _ in insert()
    }

    init(on table: ModelTable, registerTable: String? = nil) throws {
        cluster = table.cluster
        insertTable = table
        self.registerTable = registerTable ?? table.name
        try waitForProgress()
    }

    static func onTwoTables(_ cluster: TestCluster) throws -> Traffic {
        try Traffic(
            on: ModelTable(cluster, "inserts"), registerTable: ModelTable(cluster, "registers").name
        )
    }

    /// Waits for at least `count` more successes of each workload.
    func waitForProgress(_ count: Int = 50) throws {
        func totals() -> [Int] {
            [registerClients, insertClients].map { $0.successes.reduce(0, +) }
        }
        let goals = totals().map { $0 + count }
        try cluster.poll("progress of the clients") { zip(totals(), goals).allSatisfy(>=) }
    }

    func waitForPendingWrite() throws {
        try cluster.wait("a write in flight") { insertClients.pendingCount == 2 }
    }

    /// Checks that the cluster still serves, stops the clients, and verifies the records.
    func finish() throws {
        try waitForProgress()
        try cluster.poll("enough writes to check") { acknowledgedPuts >= 50 }
        try registerClients.stop()
        try insertClients.stop()
        try verify()
    }

    func verify() throws {
        for read in Self.registerKeys.map(get) {
            try read.onSuccess([cluster.reply(read.commands[0])])
        }
        let stored = try cluster.records(of: insertTable.name).filter {
            registers[$0.key] == nil && uncertainInserts[$0.key] != $0.value
        }
        expectEqual(stored, insertTable.records)
    }

    private func insert() -> Pipeline {
        writeCount += 1
        let (key, value) = (key(writeCount, prefix: "i"), "\(writeCount)")
        return Pipeline([["HSET", insertTable.name, key, value]]) { [unowned self] _ in
            insertTable.records[key] = value
        } onFailure: { [unowned self] error in
            record(error)
            if error?.isRejection != true { uncertainInserts[key] = value }
        }
    }

    private func put(_ key: String) -> Pipeline {
        writeCount += 1
        let value = "\(writeCount)"
        registers[key, default: Register()].beginWrite(value)
        return Pipeline([["KV.PUT", registerTable, key, value]]) { [unowned self] replies in
            acknowledgedPuts += 1
            registers[key]?.observe(value, sequencer: replies[0].string)
        } onFailure: { [unowned self] error in
            record(error)
            if error?.isRejection == true { registers[key]?.rejectWrite(value) }
        }
    }

    private func get(_ key: String) -> Pipeline {
        let floor = registers[key]?.latest ?? ""
        return Pipeline([["KV.GET", registerTable, key]]) { [unowned self] replies in
            let record = replies[0].strings
            #expect(record.last ?? "" >= floor, "stale read of \(key)")
            if !record.isEmpty {
                registers[key, default: Register()].observe(record[0], sequencer: record[1])
            }
        } onFailure: { [unowned self] in
            record($0)
        }
    }

    private func record(_ error: RESPReply?) { errors.append(error?.text ?? "connection closed") }
}

/// A key whose written values are unique. Its history is linearizable if values and sequencers correspond one to one,
/// and no operation returns a sequencer below one that was returned before it began. Sequencers sort as text.
private struct Register {
    private(set) var latest = ""
    /// For each write that may be applied, `latest` when it began.
    private var floors: [String: String] = [:]
    private var sequencers: [String: String] = [:]
    private var usedSequencers: Set<String> = []

    mutating func beginWrite(_ value: String) { floors[value] = latest }

    mutating func rejectWrite(_ value: String) {
        #expect(sequencers[value] == nil, "a rejected write was read")
        floors[value] = nil
    }

    mutating func observe(_ value: String, sequencer: String) {
        latest = max(latest, sequencer)
        if let known = sequencers.updateValue(sequencer, forKey: value) {
            #expect(sequencer == known, "a write was applied twice")
        } else if let floor = floors[value] {
            let isNew = usedSequencers.insert(sequencer).inserted
            #expect(isNew && sequencer > floor)
        } else {
            Issue.record("value \(value) was rejected or never written")
        }
    }
}
