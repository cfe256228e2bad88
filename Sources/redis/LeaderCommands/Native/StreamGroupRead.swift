// XREADGROUP: delivers new entries to a consumer, or those that are pending for it.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

struct StreamGroupRead {
    static let command = CommandFamily(.stream).command(
        "xreadgroup", -7, .takes,
        keys: .found(first: 0) { StreamReadOptions.keys(of: $0, inGroup: true) },
        "GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key ...]"
            + " id [id ...]",
        "deliver a consumer's pending entries after the given IDs; for >, new entries, or wait for one",
        timeout: { (command) throws(DatabaseError) in
            try StreamReadOptions(command, inGroup: true).timeout
        },
        run: { (command, evaluation) throws(DatabaseError) in
            try StreamGroupRead(command, evaluation).run(command)
        })

    private let options: StreamReadOptions
    private let consumer: ByteSlice
    private let evaluation: Evaluation

    private init(_ command: ParsedCommand, _ evaluation: Evaluation) throws(DatabaseError) {
        options = try StreamReadOptions(command, inGroup: true)
        consumer = command.slice(options.group + 1)
        self.evaluation = evaluation
    }

    private func run(_ command: ParsedCommand) throws(DatabaseError) {
        var starts: [StreamID] = []
        for key in options.keys {
            guard let start = try start(forKey: key, of: command) else { return }
            starts.append(start)
        }
        var servedCount = 0
        try evaluation.writeCounted { () throws(DatabaseError) in
            for (key, start) in zip(options.keys, starts)
            where try serve(key, of: command, after: start) {
                servedCount += 1
            }
            return servedCount
        } header: { reply, count in
            if count > 0 { reply.streams(count: count) } else { reply.nullArray() }
        }
        guard servedCount == 0, options.timeout != nil else { return }
        let retry =
            (0..<options.keys.upperBound).map(command.bytes)
            + options.keys.map { _ in StreamReadOptions.blockedMark }
        var wait = Wait(
            keys: options.keys.map(command.bytes),
            role: .groupConsumer(command.bytes(options.group)), retry: retry)
        for key in wait.keys {
            wait.expiry = min(wait.expiry, try evaluation.store.value(of: key)?.deadline ?? .never)
        }
        evaluation.wait = wait
    }

    /// Returns the ID after which to read the consumer's pending entries of the stream at argument `key`, or `.max` to
    /// read new entries. Returns nil, after writing an error reply, if the key or group is missing.
    private func start(forKey key: Int, of command: ParsedCommand) throws(DatabaseError)
        -> StreamID?
    {
        let (store, position) = (evaluation.store, key + options.keys.count)
        guard try GroupedStream(command, key: key, group: options.group, in: store) != nil else {
            evaluation.writeMissingKeyOrGroup(
                command, key: key, group: options.group, suffix: " in XREADGROUP with GROUP option")
            return nil
        }
        guard !command.argument(position, is: "$") else {
            throw .invalid(
                "The $ ID is meaningless in the context of XREADGROUP: you want to read the history"
                    + " of this consumer by specifying a proper ID, or use the > ID to get new"
                    + " messages. The $ ID would just return an empty result set.")
        }
        return wasBlocked(on: key, command) || command.argument(position, is: ">")
            ? .max : try StreamID(command.slice(position))
    }

    private func wasBlocked(on key: Int, _ command: ParsedCommand) -> Bool {
        command[key + options.keys.count].elementsEqual(StreamReadOptions.blockedMark)
    }

    /// Delivers the entries of the stream at argument `key`, and adds them to the reply. Returns false, and adds
    /// nothing, if new entries were wanted and the stream has none.
    private func serve(_ key: Int, of command: ParsedCommand, after start: StreamID)
        throws(DatabaseError) -> Bool
    {
        // The stream is opened again, because a command can name it twice.
        let store = evaluation.store
        guard var opened = try GroupedStream(command, key: key, group: options.group, in: store)
        else { return false }
        let stream = opened.stream
        let read = try stream.count(below: opened.group.progress.lastDeliveredID, orEqual: true)
        let isServed = start != .max || read < stream.count
        // A retry that finds nothing must not write, since that would wake the next blocked consumer.
        guard isServed || !wasBlocked(on: key, command) else { return false }
        try opened.group.recordAttempt(of: consumer, at: store.now)
        if let first = start.successor {
            evaluation.reply.stream(command[key])
            try redeliver(from: first, in: opened)
        } else if isServed {
            evaluation.reply.stream(command[key])
            try deliver((read..<stream.count).prefix(options.limit), in: &opened)
        }
        try stream.save()
        return isServed
    }

    private func deliver(_ range: Range<Int>, in opened: inout GroupedStream) throws(DatabaseError)
    {
        let (now, counters) = (evaluation.store.now, try StreamCounters(opened.stream))
        let entries = opened.stream.entries(range)
        var progress = opened.group.progress
        if !options.skipsPending { try opened.group.recordActivity(of: consumer, at: now) }
        evaluation.reply.array(count: range.count)
        while let entry = try entries.next() {
            try StreamCommands.write(entry, into: evaluation)
            progress = counters.advancing(progress, to: entry.id)
            guard !options.skipsPending else { continue }
            try opened.group.setPending(
                PendingEntry(id: entry.id, consumer: consumer, deliveryTime: now, deliveryCount: 1))
        }
        try opened.group.setProgress(progress)
    }

    private func redeliver(from first: StreamID, in opened: GroupedStream) throws(DatabaseError) {
        let (now, group) = (evaluation.store.now, opened.group)
        let history = try group.pending(in: first ... .max, of: consumer)
        var delivered: [PendingEntry] = []
        try evaluation.writeArray { () throws(DatabaseError) in
            var count = 0
            while count < options.limit, let pending = try history.next() {
                count += 1
                if let entry = try opened.stream.entry(pending.id) {
                    try StreamCommands.write(entry, into: evaluation)
                    delivered.append(pending)
                } else {
                    evaluation.reply.array(count: 2)
                    evaluation.write(pending.id)
                    evaluation.reply.nullArray()
                    try evaluation.checkReplySize()
                }
            }
            return count
        }
        for var pending in delivered {
            pending.deliveryTime = now
            pending.deliveryCount = min(pending.deliveryCount, .max - 1) + 1
            try group.setPending(pending)
        }
    }
}
