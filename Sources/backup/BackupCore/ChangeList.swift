// Changes that wait for upload, in one flat buffer, since a second may bring a hundred thousand.

import KVBase

/// A packed list of record changes, in order of arrival.
///
/// Each change is: table (4 bytes), key length (4), record length or all ones for none (4),
/// sequencer (16), key, record. It uses host byte order, as the buffer never leaves the process.
public struct ChangeList: Sendable {
    /// A view of one change, valid only during the call that provides it.
    public struct Change {
        public var table: TableID
        /// The routed key.
        public var key: UnsafeRawBufferPointer
        public var sequencer: Sequencer
        public var record: UnsafeRawBufferPointer?

        public init(
            table: TableID, key: UnsafeRawBufferPointer, sequencer: Sequencer,
            record: UnsafeRawBufferPointer?
        ) {
            self.table = table
            self.key = key
            self.sequencer = sequencer
            self.record = record
        }
    }

    private static let headBytes = 28
    private static let deleted = UInt32.max

    private var bytes: Bytes = []
    public private(set) var count = 0

    public init() {}

    public init(_ changes: some Sequence<RecordChange>) {
        for change in changes { change.withUnsafeChange { append($0) } }
    }

    public var byteCount: Int { bytes.count }

    public mutating func append(_ change: Change) {
        func write(_ value: UInt32) {
            withUnsafeBytes(of: value) { bytes.append(contentsOf: $0) }
        }
        write(change.table.rawValue)
        write(UInt32(change.key.count))
        write(change.record.map { UInt32($0.count) } ?? Self.deleted)
        withUnsafeBytes(of: change.sequencer.time) { bytes.append(contentsOf: $0) }
        write(change.sequencer.counter)
        write(change.sequencer.node.rawValue)
        bytes.append(contentsOf: change.key)
        if let record = change.record { bytes.append(contentsOf: record) }
        count += 1
    }

    public mutating func append(contentsOf other: ChangeList) {
        bytes.append(contentsOf: other.bytes)
        count += other.count
    }

    public func forEach<Failure: Error>(
        _ body: (Change) throws(Failure) -> Void
    ) throws(Failure) {
        try withChanges { (buffer) throws(Failure) in
            var index = 0
            while index < buffer.count {
                let (change, next) = Self.change(in: buffer, at: index)
                try body(change)
                index = next
            }
        }
    }

    /// Calls `body` for the changes in order of table, key and sequencer. Of several changes with the same key and
    /// sequencer, only the last one that was appended is passed.
    public func forEachVersion<Failure: Error>(
        _ body: (Change) throws(Failure) -> Void
    ) throws(Failure) {
        try withChanges { (buffer) throws(Failure) in
            var sortKeys: [SortKey] = []
            sortKeys.reserveCapacity(count)
            var offset = 0
            while offset < buffer.count {
                let (change, next) = Self.change(in: buffer, at: offset)
                sortKeys.append(SortKey(change, at: offset))
                offset = next
            }
            sortKeys.sort { Self.precedes($0, $1, in: buffer) }
            for (number, sortKey) in sortKeys.enumerated() {
                let change = Self.change(in: buffer, at: sortKey.offset).0
                if number + 1 < sortKeys.count, sortKeys[number + 1].start == sortKey.start {
                    let next = Self.change(in: buffer, at: sortKeys[number + 1].offset).0
                    if next.sequencer == change.sequencer, compareBytes(next.key, change.key) == 0 {
                        continue
                    }
                }
                try body(change)
            }
        }
    }

    // MARK: Order

    /// A sort key that distinguishes most changes by table and key prefix, without the buffer.
    private struct SortKey {
        struct Start: Hashable {
            var table: UInt32
            /// The first 8 bytes of the key, padded with zeros.
            var key: UInt64
        }

        var start: Start
        var offset: Int

        init(_ change: Change, at offset: Int) {
            var key: UInt64 = 0
            for index in 0..<8 {
                key = key << 8 | UInt64(index < change.key.count ? change.key[index] : 0)
            }
            start = Start(table: change.table.rawValue, key: key)
            self.offset = offset
        }
    }

    private static func precedes(
        _ a: SortKey, _ b: SortKey, in buffer: UnsafeRawBufferPointer
    ) -> Bool {
        if a.start.table != b.start.table { return a.start.table < b.start.table }
        if a.start.key != b.start.key { return a.start.key < b.start.key }
        let (left, right) = (change(in: buffer, at: a.offset).0, change(in: buffer, at: b.offset).0)
        let order = compareBytes(left.key, right.key)
        if order != 0 { return order < 0 }
        if left.sequencer != right.sequencer { return left.sequencer < right.sequencer }
        return a.offset < b.offset
    }

    // MARK: Bytes

    private func withChanges<Failure: Error>(
        _ body: (UnsafeRawBufferPointer) throws(Failure) -> Void
    ) throws(Failure) {
        let result = bytes.withUnsafeBytes { buffer in
            Result { () throws(Failure) in try body(buffer) }
        }
        try result.get()
    }

    private static func change(
        in buffer: UnsafeRawBufferPointer, at index: Int
    ) -> (Change, next: Int) {
        func read(_ offset: Int) -> UInt32 {
            buffer.loadUnaligned(fromByteOffset: index + offset, as: UInt32.self)
        }
        let keyStart = index + headBytes
        let keyEnd = keyStart + Int(read(4))
        let length = read(8)
        let end = length == deleted ? keyEnd : keyEnd + Int(length)
        let change = Change(
            table: TableID(read(0)),
            key: UnsafeRawBufferPointer(rebasing: buffer[keyStart..<keyEnd]),
            sequencer: Sequencer(
                time: buffer.loadUnaligned(fromByteOffset: index + 12, as: UInt64.self),
                counter: read(20), node: NodeID(read(24))),
            record: length == deleted
                ? nil : UnsafeRawBufferPointer(rebasing: buffer[keyEnd..<end]))
        return (change, end)
    }
}
