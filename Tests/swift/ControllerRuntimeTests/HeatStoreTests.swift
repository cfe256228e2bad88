// A controller's copy of the history of load: its file, and how another controller comes to have the same.

import Checksum
import EventLoop
import Glibc
import KVBase
import ReplicatedLog
import ShardCore
import SystemdSupport
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerRuntime
@testable import LoadHistory

@Suite struct HeatStoreTests {
    private static func count(_ minute: UInt32, reads: UInt64) -> HeatCount {
        let cell = HeatCell(table: TableID(1), range: .all, heat: Heat(reads: reads, time: 1))
        return HeatCount(
            minute: minute, seconds: 60,
            parts: [HeatPart.node(NodeID(4)), .client("cart")].map {
                HeatCount.Part(part: $0, cells: [cell])
            },
            tables: [HeatTable(id: TableID(1), name: "orders", partitioning: .range)])
    }

    private static let records: [HeatRecord] = {
        var history = HeatHistory()
        for minute in 100..<UInt32(110) { history.add(count(minute, reads: UInt64(minute))) }
        return history.records().records.filter { $0.partsKind == nil }
    }()

    @Test func theFileHasWhatWasWritten() throws {
        let directory = TemporaryDirectory()
        let file = HeatFile(path: directory.path + "/heat", cluster: 7)
        #expect(try file.read() == [])
        try file.write(Self.records)
        #expect(try file.read() == Self.records && Self.records.count == 11)
        #expect(try HeatFile(path: file.path, cluster: 8).read() == [], "that of another cluster")
    }

    @Test func aFailedSaveIsRepeated() throws {
        let directory = TemporaryDirectory()
        let file = HeatFile(path: directory.path + "/heat", cluster: 7)
        try file.write(Self.records)
        let loop = try EventLoop()
        let log = Log(program: "test", descriptor: open("/dev/null", O_WRONLY)).component("test")
        let store = HeatStore(directory: directory.path, loop: loop, log: log)
        store.advance(cluster: 7)
        let frame = HeatMap.Frame(
            table: nil, from: 0, until: 110, measure: .reads, rows: 2, columns: 9)
        func awaitLoad() {
            store.map(frame) { result in
                guard (try? result.get())?.rows.isEmpty != false else { return loop.stop() }
                loop.schedule(after: .milliseconds(5)) { awaitLoad() }
            }
        }
        awaitLoad()
        loop.stopInTime()
        loop.run()
        // A directory at the file's path makes the first save fail.
        try #require(unlink(file.path) == 0 && mkdir(file.path, 0o700) == 0)
        store.close()
        try #require(rmdir(file.path) == 0)
        store.close()
        #expect(try file.read() == Self.records)
    }

    /// As it was written before there were records of nodes: a table, and a minute of two cells.
    private static let former: Bytes = {
        var writer = ByteWriter(continuing: Bytes("RKHEAT01".utf8))
        writer.write(UInt64(7))
        writer.writeRaw([1, 1, 0, 0, 0, 1, 0, 0, 0, 0x74, 0, 0] as Bytes)
        writer.writeRaw([2, 100, 0, 0, 0, 1, 0, 0, 0, 60, 0, 0, 0, 20, 0, 0, 0] as Bytes)
        writer.writeRaw(
            [1, 0, 0, 1, 0, 1, 0x6D, 5, 0, 0, 1, 0, 1, 0, 0, 0xAC, 2, 0, 0, 1] as Bytes)
        writer.write(writer.bytes.withUnsafeBytes { crc32c($0) })
        return writer.bytes
    }()

    /// Both ways, and the same between controllers: one of before does not come to see a record of nodes or clients.
    @Test func formerVersionsShareTheFileAndTheCopies() throws {
        let directory = TemporaryDirectory()
        let file = HeatFile(path: directory.path + "/heat", cluster: 7)
        try DurableFile.replace(file.path, with: Self.former)
        let loop = try EventLoop()
        let log = Log(program: "test", descriptor: open("/dev/null", O_WRONLY)).component("test")
        let store = HeatStore(directory: directory.path, loop: loop, log: log)
        store.advance(cluster: 7)
        store.record(Self.count(101, reads: 6))
        let frame = HeatMap.Frame(
            table: nil, from: 0, until: 102, measure: .reads, rows: 2, columns: 9)
        var copied: Bytes = []
        func wait() {
            store.map(frame) { result in
                guard (try? result.get())?.rows.map(\.amounts) == [[5, 3], [300, 3]] else {
                    loop.schedule(after: .milliseconds(5)) { wait() }
                    return
                }
                store.copy(for: API.CopyHeat()) { copy in
                    copied =
                        (try? copy.get()).flatMap { Base64.decode(Bytes($0.records.utf8)) } ?? []
                    loop.stop()
                }
            }
        }
        wait()
        loop.stopInTime()
        loop.run()
        store.close()
        let told = try ByteReader.decode(copied) { (reader) throws(DatabaseError) in
            try [HeatRecord](from: &reader)
        }
        #expect(told.count == 3 && told.allSatisfy { $0.partsKind == nil })
        #expect(try file.read() == told)
        for kind in HeatPart.Kind.allCases {
            #expect(try file.of(kind).read().map(\.partsKind) == [kind])
        }
    }

    @Test func damageIsToldFromALaterVersion() throws {
        let directory = TemporaryDirectory()
        let file = HeatFile(path: directory.path + "/heat", cluster: 7)
        try file.write(Self.records)
        let whole = try #require(try DurableFile.read(file.path))
        for index in stride(from: 0, to: whole.count, by: 7) {
            var bytes = whole
            bytes[index] ^= 1
            try DurableFile.replace(file.path, with: bytes)
            #expect(throws: DatabaseError.self) { try file.read() }
        }
        var later = whole.dropLast(4)
        later[7] = UInt8(ascii: "2")
        var writer = ByteWriter(continuing: Bytes(later))
        writer.write(writer.bytes.withUnsafeBytes { crc32c($0) })
        try DurableFile.replace(file.path, with: writer.bytes)
        let error = #expect(throws: DatabaseError.self) { try file.read() }
        #expect(error?.fault == .newer)
    }

    /// One controller acts, the next one has asked it before, and the first one starts again.
    @Test(arguments: [nil, HeatPart.node(NodeID(4)), .client("cart")])
    func historyGoesFromOneControllerToTheNext(part: HeatPart?) throws {
        let directories = (TemporaryDirectory(), TemporaryDirectory())
        let loop = try EventLoop()
        let log = Log(program: "test", descriptor: open("/dev/null", O_WRONLY)).component("test")
        func store(_ directory: TemporaryDirectory) -> HeatStore {
            let store = HeatStore(directory: directory.path, loop: loop, log: log)
            store.advance(cluster: 7)
            return store
        }
        var frame = HeatMap.Frame(
            table: "orders", from: 0, until: 200, measure: .reads, rows: 1, columns: 200)
        frame.part = part
        /// Goes on once the first minutes in the copy of `keeper` have so many reads.
        func wait(
            for reads: [UInt64], in store: HeatStore, then next: @escaping () -> Void
        ) {
            store.map(frame) { result in
                let amounts = (try? result.get())?.rows.first?.amounts ?? []
                if Array(amounts.prefix(reads.count)) == reads { return next() }
                loop.schedule(after: .milliseconds(5)) { wait(for: reads, in: store, then: next) }
            }
        }
        let (first, second) = (store(directories.0), store(directories.1))
        var again: HeatStore?
        var isWhole = false
        first.record(Self.count(100, reads: 5))
        let question = try #require(second.request(to: "first"))
        #expect(question.mark == nil && second.request(to: "first") == nil, "once at a time")
        first.copy(for: question) { second.receive($0, of: "first") }
        wait(for: [5], in: second) {
            second.record(Self.count(101, reads: 6))
            first.close()
            let restarted = store(directories.0)
            again = restarted
            wait(for: [5], in: restarted) {
                second.copy(for: question) { restarted.receive($0, of: "second") }
                restarted.record(Self.count(102, reads: 7))
                wait(for: [5, 6, 7], in: restarted) {
                    isWhole = true
                    loop.stop()
                }
            }
        }
        loop.stopInTime()
        loop.run()
        #expect(isWhole)
        again?.close()
        second.close()
    }
}
