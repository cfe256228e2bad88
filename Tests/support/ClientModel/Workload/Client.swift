import KVBase

/// Time and connections for a `Workload`. No method calls back before it returns.
public protocol ClientHost: AnyObject {
    var now: Instant { get }
    func schedule(after delay: Nanoseconds, _ action: @escaping () -> Void)
    /// Connects to some router first if the client has no connection.
    func send(_ bytes: [UInt8], from client: Int)
    /// No more events of that connection are delivered.
    func disconnect(_ client: Int)
    /// For coverage and traces.
    func didComplete(_ command: String, error: String?, description: () -> String)
    /// Called at most once.
    func didFind(_ violation: ClientViolation)
}

/// Sends one pipeline at a time, and matches the replies to its commands.
final class Client {
    enum Delivery {
        case atOnce
        /// In pieces that end anywhere, also within a command.
        case fragmented
        /// One command at a time without waiting for replies, like threads that share a connection.
        case staggered
        /// Each command after the reply to the previous one.
        case sequential
    }

    /// The number of clients is limited by the bits of `Cell.watchers`.
    static let countMax = 64

    let number: Int
    /// When it last sent or received anything.
    private(set) var lastActivity = Instant.origin
    private unowned let host: any ClientHost
    private let mix: Mix
    private var connection: Int
    private var serial = 0
    /// Selected once the pipeline has been sent.
    private var database = 0
    /// Of the latest write, at most 40 ms.
    private var writeLatency = Nanoseconds.milliseconds(1)
    private var parser = ReplyParser()
    private var delivery = Delivery.atOnce
    private var output: ArraySlice<UInt8> = []
    /// With the position in `output` at which each is complete.
    private var unsent: ArraySlice<(command: Command, end: Int)> = []
    private var sent: [Exchange] = []
    private var answered = 0
    private var preambleReplies: [Reply] = []

    init(_ number: Int, _ host: any ClientHost, _ mix: Mix) {
        (self.number, self.host, self.mix, connection) = (number, host, mix, number)
    }

    var isBusy: Bool { !sent.isEmpty || !unsent.isEmpty }

    func send(_ commands: [Command], _ delivery: Delivery) {
        precondition(!isBusy && !commands.isEmpty)
        var bytes: [UInt8] = []
        unsent =
            selectingDatabases(for: commands).map { command in
                for words in command.preamble + [command.words] { bytes += encode(command: words) }
                return (command, bytes.count)
            }[...]
        (output, self.delivery) = (bytes[...], delivery)
        sendMore()
    }

    private func selectingDatabases(for commands: [Command]) -> [Command] {
        commands.flatMap { command in
            guard command.database != database else { return [command] }
            database = command.database
            return [Command(words: ["SELECT", "\(database)"]), command]
        }
    }

    private func sendMore() {
        guard var end = unsent.first?.end else { return }
        if delivery == .atOnce { end = output.endIndex }
        if delivery == .fragmented {
            end = min(output.endIndex, output.startIndex + mix.number(1...output.endIndex))
        }
        lastActivity = host.now
        while let next = unsent.first, next.end <= end {
            unsent.removeFirst()
            serial += 1
            sent.append(
                Exchange(
                    command: next.command, connection: connection, serial: serial,
                    start: lastActivity, end: lastActivity))
        }
        host.send(Array(output[..<end]), from: number)
        output = output[end...]
        guard delivery != .sequential, !unsent.isEmpty else { return }
        // Pauses scale with the cluster's speed, so that commands meet earlier ones at every stage.
        let pause = Nanoseconds(UInt64(mix.number(0...Int(writeLatency.count / 2))))
        host.schedule(after: pause) { [weak self, connection] in
            if self?.connection == connection { self?.sendMore() }
        }
    }

    /// Returns the pipeline once it has all replies.
    func receive(_ bytes: [UInt8]) throws(ClientViolation) -> [Exchange]? {
        lastActivity = host.now
        for reply in try parser.receive(bytes) {
            // A fragment may contain the start of a transaction without its `EXEC`.
            let command = answered < sent.count ? sent[answered].command : unsent.first?.command
            if preambleReplies.count < command?.preamble.count ?? 0 {
                preambleReplies.append(reply)
                continue
            }
            guard answered < sent.count else {
                throw ClientViolation(.history, "reply without a command: \(reply)")
            }
            sent[answered].end = lastActivity
            sent[answered].reply = reply
            try finishPreamble(of: &sent[answered])
            if sent[answered].command.isSelect, reply != .ok {
                throw sent[answered].violation("later commands ran in the wrong database")
            }
            if sent[answered].command.isWrite {
                writeLatency = min(lastActivity - sent[answered].start, .milliseconds(40))
            }
            answered += 1
            if delivery == .sequential { sendMore() }
        }
        return isBusy && unsent.isEmpty && answered == sent.count ? takePipeline() : nil
    }

    /// An aborted transaction gets the error of the command that could not be queued.
    private func finishPreamble(of exchange: inout Exchange) throws(ClientViolation) {
        defer { preambleReplies = [] }
        for (index, reply) in preambleReplies.enumerated()
        where reply != (index == 0 ? .ok : .status("QUEUED")) {
            guard reply.errorCode != nil,
                exchange.reply?.errorCode == "EXECABORT" || exchange.command.words == ["DISCARD"]
            else { throw exchange.violation("\(reply) while queueing") }
            exchange.reply = reply
            return
        }
    }

    /// Returns the commands that were sent completely.
    func didDisconnect() -> [Exchange] {
        connection += Self.countMax
        (parser, preambleReplies, unsent, database) = (ReplyParser(), [], [], 0)
        for index in answered..<sent.count { sent[index].end = host.now }
        return takePipeline()
    }

    private func takePipeline() -> [Exchange] {
        defer { (sent, answered) = ([], 0) }
        return sent
    }
}
