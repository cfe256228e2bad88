// The check and the salvage of a stream's consumer groups.

import KVBase
import Testing
import ValueCore

@testable import CollectionCore

@Suite struct GroupDamageTests {
    private let store = MemoryRecordStore()
    private let copy = Bytes("copy".utf8)
    private let ids = (1...90).map { StreamID(1, $0) }

    init() throws {
        var stream = try StoredStream(key, in: store)
        try stream.append([text("f"), text("v")], as: ids[89])
        let group = try stream.groups.create(
            text("g"), GroupProgress(lastDeliveredID: ids[89], entriesRead: 90))
        for id in ids {
            try group.restore(
                PendingEntry(
                    id: id, consumer: text("consumer-\(id.sequence % 3)"), deliveryTime: store.now,
                    deliveryCount: 2))
        }
        try stream.save()
    }

    private func damage(of key: Bytes) throws -> CollectionDamage? {
        try CollectionCheck.damage(of: #require(store.values[key]), key: key) { store.pages[$0] }
    }

    private func salvage() throws -> ConsumerGroup {
        store.setValue(nil, of: copy)
        var position: [UInt32]? = []
        while let start = position {
            position = try store.atomically {
                try store.salvage(
                    #require(store.values[key]), of: key, into: copy, from: start, elementsMax: 30,
                    bytesMax: 1 << 20
                ).position
            }
        }
        #expect(try damage(of: copy) == nil)
        return try #require(try StoredStream(copy, in: store).groups.find(text("g")))
    }

    @Test func anIntactGroupPassesAndIsSalvagedWhole() throws {
        #expect(try damage(of: key) == nil)
        let original = try #require(try StoredStream(key, in: store).groups.find(text("g")))
        let salvaged = try salvage()
        #expect(salvaged.progress == original.progress)
        #expect(try salvaged.consumers().all() == original.consumers().all())
        #expect(try salvaged.pending().all() == original.pending().all())
    }

    @Test(arguments: 0..<4) func aMissingRecordIsFound(kind: Int) throws {
        let (keys, consumer) = (GroupKeys(text("g")), text("consumer-1"))
        let missing = [
            keys.group, keys.consumer(consumer), keys.pending(ids[0]),
            keys.assignment(ids[0], to: consumer),
        ]
        let record = try CollectionRecord.open(.stream, key: key, in: store)
        try record.secondary.remove(existing: missing[kind])
        try record.save()
        #expect(try damage(of: key) == .groupsDisagree)
        #expect(try salvage().pending().all().map(\.id) == ids)
    }

    @Test func noPendingEntryIsLostWithOneLeaf() throws {
        let leaves = store.pages.filter { $0.key.number > 0 && $0.value.first == 0 }
        #expect(leaves.count > 5)
        for (id, content) in leaves {
            store.setPage(id, of: key, to: nil)
            #expect(try damage(of: key) == .missingPage(id.number))
            #expect(try salvage().pending().all().map(\.id) == ids)
            store.setPage(id, of: key, to: content)
        }
    }
}
