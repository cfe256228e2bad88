// Processes end at any call and machines lose their power, in any order: what a log has once called durable stays.

import Foundation
import KVBase
import ReplicationCore
import Synchronization
import TestKit
import Testing

@testable import ReplicatedLog

/// The directory is the page cache. What is on the disk below it is kept here.
private final class CachedDisk: Sendable {
    private struct State {
        /// Files by their names: as the cache has them, and as of the directory's last sync.
        var cached: [String: Int] = [:]
        var stored: [String: Int] = [:]
        /// Of each file, as of its last sync.
        var contents: [[UInt8]] = []
        var callsLeft = 0
    }

    let directory = TemporaryDirectory()
    private let state = Mutex(State())

    /// Those of a process that ends after so many of them: later ones do nothing.
    func operations(calls: Int) -> FileOperations {
        state.withLock { $0.callsLeft = calls }
        let system = FileOperations.system
        var operations = system
        operations.create = { path in
            guard self.goesOn() else { return -EIO }
            self.state.withLock { state in
                state.cached[Self.name(path)] = state.contents.count
                state.contents.append([])
            }
            return system.create(path)
        }
        operations.write = { file, parts, count, offset in
            self.goesOn() ? system.write(file, parts, count, offset) : -Int(EIO)
        }
        operations.allocate = { file, size in self.goesOn() ? system.allocate(file, size) : EIO }
        operations.truncate = { file, size in self.goesOn() ? system.truncate(file, size) : EIO }
        operations.rename = { from, to in
            guard self.goesOn() else { return EIO }
            self.state.withLock { state in
                let file = state.cached.removeValue(forKey: Self.name(from))
                state.cached[Self.name(to)] = file
            }
            return system.rename(from, to)
        }
        operations.remove = { path in
            guard self.goesOn() else { return EIO }
            self.state.withLock { $0.cached[Self.name(path)] = nil }
            return system.remove(path)
        }
        operations.synchronize = { file in
            guard self.goesOn() else { return EIO }
            let link = "/proc/self/fd/\(file)"
            let name = Self.name(try! FileManager.default.destinationOfSymbolicLink(atPath: link))
            let bytes = self.directory.read(name)
            self.state.withLock { state in
                if let file = state.cached[name] { state.contents[file] = bytes }
            }
            return 0
        }
        operations.synchronizeDirectory = { path in
            guard self.goesOn() else { return EIO }
            if path == self.directory.path { self.state.withLock { $0.stored = $0.cached } }
            return 0
        }
        return operations
    }

    var hasProcessEnded: Bool { state.withLock { $0.callsLeft < 0 } }

    /// Leaves what was synced.
    func losePower() {
        for name in directory.files { unlink(directory.path + "/" + name) }
        state.withLock { state in
            state.cached = state.stored
            for (name, file) in state.stored { directory.write(name, state.contents[file]) }
        }
    }

    private func goesOn() -> Bool {
        state.withLock { state in
            state.callsLeft -= 1
            return state.callsLeft >= 0
        }
    }

    private static func name(_ path: String) -> String { URL(filePath: path).lastPathComponent }
}

/// What a replica may have told others: it has voted in this term, and has the entries up to this one.
private struct Promise {
    var term: UInt64 = 0
    var last: UInt64 = 0
}

@Suite struct LogPowerTests {
    private static let entryBytes = 700

    @Test(arguments: 1...40 as ClosedRange<UInt64>)
    func whatWasCalledDurableStays(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        let disk = CachedDisk()
        var promise = Promise()
        for life in 1...40 {
            var options = LogOptions.small
            if seed % 4 == 0 { options.spareFreeBytesMin = .max }
            // Half of them end while they start, or soon after.
            let callsMax: UInt64 = random.chance(1, in: 2) ? 6 : 40
            options.operations = disk.operations(calls: Int(random.below(callsMax)))
            let context = "seed \(seed), start \(life)"
            do throws(DatabaseError) {
                let harness = try LogHarness(disk.directory, options)
                defer { harness.log.close() }
                promise = check(harness.group(1), keeps: promise, context)
                try write(to: harness, &promise, &random)
            } catch {
                try #require(disk.hasProcessEnded, "\(context): \(error)")
            }
            if random.chance(1, in: 2) { disk.losePower() }
        }
    }

    /// What a start hands out is a promise as well.
    private func check(
        _ group: RecoveredGroup?, keeps promise: Promise, _ context: String
    ) -> Promise {
        let entries = group?.entries ?? []
        let last = entries.last?.index ?? group?.compacted.index
        let found = Promise(term: group?.hardState.term.rawValue ?? 0, last: last?.rawValue ?? 0)
        #expect(found.term >= promise.term, "\(context): a vote is forgotten")
        #expect(found.last >= promise.last, "\(context): entries are lost")
        let written = entries.map { entry(1, $0.index.rawValue, bytes: Self.entryBytes) }
        #expect(entries == written, "\(context)")
        return found
    }

    /// Votes, appends and releases until the process ends.
    private func write(
        to harness: LogHarness, _ promise: inout Promise, _ random: inout SeededRandom
    ) throws(DatabaseError) {
        if harness.group(1) == nil { harness.create(1) }
        while true {
            var next = promise
            if next.term == 0 || random.chance(1, in: 3) {
                next.term += 1
                var state = HardState()
                state.term = Term(next.term)
                var persist = Persist(ticket: PersistTicket(0))
                persist.hardState = state
                harness.log.stage(group: GroupID(1), replica: ReplicaID(1), persist: persist)
            } else {
                next.last += 1 + random.below(8)
                harness.append(1, (promise.last + 1)...next.last, bytes: Self.entryBytes)
            }
            try harness.sync()
            promise = next
            if promise.last > 0, random.chance(1, in: 4) {
                harness.log.release(group: GroupID(1), upTo: position(1, promise.last))
            }
        }
    }
}
