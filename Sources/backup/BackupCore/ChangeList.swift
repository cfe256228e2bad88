// Changes on their way into an object: one flat buffer, since a second may bring a hundred thousand.

import KVBase

/// Changes in the order in which they came.
///
/// Layout of one: table (4 bytes), length of the key (4), length of the record or all ones where there is none (4), sequencer
/// (16), key, record; host order, for the buffer never leaves the process.
public struct ChangeList: Sendable {
    /// A change where it lies, valid as long as the call that hands it out.
    public struct Change {
        public var table: TableID
        /// Routed.
        public var key: UnsafeRawBufferPointer
        public var sequencer: Sequencer
        /// As `RecordChange.record`.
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
    public var isEmpty: Bool { count == 0 }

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
            var place = 0
            while place < buffer.count {
                let (change, next) = Self.change(in: buffer, at: place)
                try body(change)
                place = next
            }
        }
    }

    /// Each version once, as parts of an object have them: in order of table, key and sequencer. Of what one step of a log
    /// did to a key only the last is one.
    public func forEachVersion<Failure: Error>(
        _ body: (Change) throws(Failure) -> Void
    ) throws(Failure) {
        try withChanges { (buffer) throws(Failure) in
            var places: [Place] = []
            places.reserveCapacity(count)
            var offset = 0
            while offset < buffer.count {
                let (change, next) = Self.change(in: buffer, at: offset)
                places.append(Place(change, at: offset))
                offset = next
            }
            places.sort { Self.precedes($0, $1, in: buffer) }
            for (number, place) in places.enumerated() {
                let change = Self.change(in: buffer, at: place.offset).0
                if number + 1 < places.count, places[number + 1].start == place.start {
                    let next = Self.change(in: buffer, at: places[number + 1].offset).0
                    if next.sequencer == change.sequencer, compareBytes(next.key, change.key) == 0 {
                        continue
                    }
                }
                try body(change)
            }
        }
    }

    // MARK: Order

    /// Most changes are told apart by the table and the beginning of the key, without a look at the buffer.
    private struct Place {
        struct Start: Hashable {
            var table: UInt32
            /// The first 8 bytes of the key, with zeros behind a shorter one.
            var key: UInt64
        }

        var start: Start
        var offset: Int

        init(_ change: Change, at offset: Int) {
            var key: UInt64 = 0
            for place in 0..<8 {
                key = key << 8 | UInt64(place < change.key.count ? change.key[place] : 0)
            }
            start = Start(table: change.table.rawValue, key: key)
            self.offset = offset
        }
    }

    private static func precedes(
        _ a: Place, _ b: Place, in buffer: UnsafeRawBufferPointer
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
        in buffer: UnsafeRawBufferPointer, at place: Int
    ) -> (Change, next: Int) {
        func read(_ offset: Int) -> UInt32 {
            buffer.loadUnaligned(fromByteOffset: place + offset, as: UInt32.self)
        }
        let keyStart = place + headBytes
        let keyEnd = keyStart + Int(read(4))
        let length = read(8)
        let end = length == deleted ? keyEnd : keyEnd + Int(length)
        let change = Change(
            table: TableID(read(0)),
            key: UnsafeRawBufferPointer(rebasing: buffer[keyStart..<keyEnd]),
            sequencer: Sequencer(
                time: buffer.loadUnaligned(fromByteOffset: place + 12, as: UInt64.self),
                counter: read(20), node: NodeID(read(24))),
            record: length == deleted
                ? nil : UnsafeRawBufferPointer(rebasing: buffer[keyEnd..<end]))
        return (change, end)
    }
}
