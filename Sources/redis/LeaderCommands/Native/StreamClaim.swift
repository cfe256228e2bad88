// XCLAIM and XAUTOCLAIM, which give pending entries to another consumer.

import CollectionCore
import KVBase
import RESP
import RedisCommands

struct StreamClaim {
    static let commands: [LeaderCommand] = [
        CommandFamily(.stream).command(
            "xclaim", -6, .takes,
            "key group consumer milliseconds id [id ...] [IDLE milliseconds] [TIME milliseconds]"
                + " [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]",
            "take over pending entries that have been idle for some time", run: claimListed),
        CommandFamily(.stream).command(
            "xautoclaim", -6, .takes,
            "key group consumer milliseconds start [COUNT count] [JUSTID]",
            "like XCLAIM, for the pending entries from an ID on; returns a cursor too",
            run: claimScanned),
    ]

    private enum Outcome {
        case claimed, skipped
        /// The stream no longer has the entry, so it was removed from the group's pending entries.
        case deleted
    }

    /// The number of entries that XAUTOCLAIM returns without COUNT.
    private static let defaultCount = 100
    /// XAUTOCLAIM examines at most this many pending entries for each one that it may return.
    private static let attemptsPerEntry = 10
    /// Redis's limit for the COUNT of XAUTOCLAIM.
    private static let countMax = Int.max / 16

    private let consumer: ByteSlice
    private let idleMin: Int
    private let evaluation: Evaluation
    private var deliveryTime: Timestamp
    /// The delivery count that RETRYCOUNT sets on claimed entries. If nil, a claim increments the count, except with
    /// JUSTID.
    private var deliveryCount: Int64?
    private var returnsOnlyIDs = false

    private init(_ command: ParsedCommand, named name: String, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        self.evaluation = evaluation
        consumer = command.slice(3)
        idleMin = try command.int(
            4, atLeast: .min, or: "Invalid min-idle-time argument for \(name)")
        deliveryTime = evaluation.store.now
    }

    private static func claimListed(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        guard var opened = try GroupedStream(command, key: 1, group: 2, in: evaluation.store) else {
            return evaluation.writeMissingKeyOrGroup(command, key: 1, group: 2)
        }
        var claim = try StreamClaim(command, named: "XCLAIM", evaluation)
        var ids: [StreamID] = []
        while 5 + ids.count < command.count, let id = try? StreamID(command.slice(5 + ids.count)) {
            ids.append(id)
        }
        let (isForced, lastID) = try claim.readOptions(command, from: 5 + ids.count)
        try opened.group.recordAttempt(of: claim.consumer, at: evaluation.store.now)
        if lastID > opened.group.progress.lastDeliveredID {
            try opened.group.setProgress(
                GroupProgress(
                    lastDeliveredID: lastID, entriesRead: opened.group.progress.entriesRead))
        }
        try evaluation.writeArray { () throws(DatabaseError) in
            var count = 0
            for id in ids {
                let pending = try opened.group.pending(id)
                guard pending != nil || isForced else { continue }
                if try claim.take(id, pending, in: opened) == .claimed { count += 1 }
            }
            return count
        }
        try opened.stream.save()
    }

    private static func claimScanned(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        var claim = try StreamClaim(command, named: "XAUTOCLAIM", evaluation)
        let start = try StreamID(bound: command.slice(5), isUpper: false)
        let limit = try claim.readScanOptions(command)
        guard let opened = try GroupedStream(command, key: 1, group: 2, in: evaluation.store) else {
            return evaluation.writeMissingKeyOrGroup(command, key: 1, group: 2)
        }
        try opened.group.recordAttempt(of: claim.consumer, at: evaluation.store.now)
        // Each change invalidates an iterator, so each step seeks the next entry.
        func pending(from id: StreamID?) throws(DatabaseError) -> PendingEntry? {
            guard let id else { return nil }
            return try opened.group.pending(in: id ... .max).next()
        }
        var (next, deleted) = (try pending(from: start), [StreamID]())
        try evaluation.writeCounted { () throws(DatabaseError) in
            var (count, attempts) = (0, limit * attemptsPerEntry)
            while count + deleted.count < limit, attempts > 0, let entry = next {
                switch try claim.take(entry.id, entry, in: opened) {
                case .claimed: count += 1
                case .deleted: deleted.append(entry.id)
                case .skipped: break
                }
                attempts -= 1
                next = try pending(from: entry.id.successor)
            }
            return count
        } header: { reply, count in
            reply.array(count: 3)
            reply.bulk((next?.id ?? .min).text)
            reply.array(count: count)
        }
        evaluation.reply.array(count: deleted.count)
        for id in deleted { evaluation.write(id) }
        try opened.stream.save()
    }

    /// Gives the entry `id` to `consumer` if it has been idle long enough, and adds it to the reply. `pending` is nil
    /// if FORCE claims an entry that is not pending.
    private func take(_ id: StreamID, _ pending: PendingEntry?, in opened: GroupedStream)
        throws(DatabaseError) -> Outcome
    {
        guard let entry = try opened.stream.entry(id) else {
            try opened.group.removePending(id)
            return .deleted
        }
        let now = evaluation.store.now
        if let pending, pending.deliveryTime.age(at: now) < idleMin { return .skipped }
        let count = pending?.deliveryCount ?? 1
        try opened.group.recordActivity(of: consumer, at: now)
        try opened.group.setPending(
            PendingEntry(
                id: id, consumer: consumer, deliveryTime: deliveryTime,
                deliveryCount: deliveryCount ?? (returnsOnlyIDs ? count : min(count, .max - 1) + 1))
        )
        if returnsOnlyIDs {
            evaluation.write(id)
            try evaluation.checkReplySize()
        } else {
            try StreamCommands.write(entry, into: evaluation)
        }
        return .claimed
    }

    /// Parses the options of XCLAIM into this value, and returns whether FORCE was given and the value of LASTID
    /// (`.min` if absent).
    private mutating func readOptions(_ command: ParsedCommand, from start: Int)
        throws(DatabaseError) -> (isForced: Bool, lastID: StreamID)
    {
        let now = Int(clamping: evaluation.store.now.milliseconds)
        var (index, isForced, lastID, time) = (start, false, StreamID.min, now)
        func number(of option: String) throws(DatabaseError) -> Int {
            index += 1
            return try command.int(
                index, atLeast: .min, or: "Invalid \(option) option argument for XCLAIM")
        }
        while index < command.count {
            let hasValue = index + 1 < command.count
            if command.argument(index, is: "FORCE") {
                isForced = true
            } else if command.argument(index, is: "JUSTID") {
                returnsOnlyIDs = true
            } else if hasValue, command.argument(index, is: "IDLE") {
                time = now - max(0, try number(of: "IDLE"))
            } else if hasValue, command.argument(index, is: "TIME") {
                time = try number(of: "TIME")
            } else if hasValue, command.argument(index, is: "RETRYCOUNT") {
                let count = try number(of: "RETRYCOUNT")
                deliveryCount = count < 0 ? nil : Int64(count)
            } else if hasValue, command.argument(index, is: "LASTID") {
                index += 1
                lastID = try StreamID(command.slice(index))
            } else {
                throw .invalid("Unrecognized XCLAIM option \(command.quoted(index))")
            }
            index += 1
        }
        // The client may have computed the time with its own clock, so an impossible one is no error.
        if (0...now).contains(time) { deliveryTime = Timestamp(milliseconds: UInt64(time)) }
        return (isForced, lastID)
    }

    /// Parses the options of XAUTOCLAIM, and returns COUNT.
    private mutating func readScanOptions(_ command: ParsedCommand) throws(DatabaseError) -> Int {
        var (index, limit) = (6, Self.defaultCount)
        while index < command.count {
            if command.argument(index, is: "COUNT"), index + 1 < command.count {
                index += 1
                limit = try command.int(index, atLeast: 1, or: "COUNT must be > 0")
                guard limit <= Self.countMax else { throw .invalid("COUNT must be > 0") }
            } else if command.argument(index, is: "JUSTID") {
                returnsOnlyIDs = true
            } else {
                throw .syntax
            }
            index += 1
        }
        return limit
    }
}
