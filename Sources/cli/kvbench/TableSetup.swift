// Creates the table of a run, since a write to a missing name would create an ordinary hash.

import EventLoop
import KVBase
import RESP

/// Looks up the table on a connection of its own, and creates it if the server reports that it is missing. An existing
/// table thus needs neither a controller nor the permission to create one.
final class TableSetup: TCPConnectionDelegate {
    /// The reply that is awaited.
    private enum Step { case greeting, lookup, creation, done }

    private unowned let run: BenchRun
    private var connection: TCPConnection?
    private var scanner = ReplyScanner()
    private var step: Step

    init(_ run: BenchRun) {
        self.run = run
        step = run.greeting.isEmpty ? .lookup : .greeting
    }

    /// Connects. The outcome goes to `BenchRun.didSetUpTable`.
    func start() {
        connection = TCPConnection.connect(
            loop: run.loop, to: SocketAddress(host: run.options.host, port: run.options.port),
            timeout: .seconds(5), security: run.tls, delegate: self)
        run.loop.schedule(after: BenchRun.serverTimeout) { [weak self] in
            self?.finish(problem: "the server does not respond")
        }
    }

    func connectionDidConnect(_ connection: TCPConnection) {
        connection.write(run.greeting + CommandEncoder.encode("KV.DESCRIBE", run.options.table))
    }

    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {
        if !scanner.scan(bytes, receive) { connection.close() }
    }

    func connectionDidDrain(_ connection: TCPConnection) {}

    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) {
        // The run's own connections report a server that is unreachable, and a proxy may close on an unknown command.
        finish(problem: step == .creation ? reason?.message ?? "the connection was closed" : nil)
    }

    private func receive(_ reply: ReplyScanner.Reply) {
        switch (step, reply) {
        case (.greeting, _): step = .lookup
        case (.lookup, .error(let line)) where FrozenText.isMissingTable(line):
            step = .creation
            connection?.write(CommandEncoder.encode("KV.CREATE", run.options.table, "IFMISSING"))
        case (.lookup, .error(let line)) where line.hasPrefix("UNAVAILABLE"): finish(problem: line)
        case (.creation, .error(let line)): finish(problem: line)
        // Other errors of the lookup come from a server without tables, or for a user who may only write.
        default: finish(problem: nil)
        }
    }

    private func finish(problem: String?) {
        guard step != .done else { return }
        step = .done
        connection?.close()
        run.didSetUpTable(problem: problem)
    }
}
