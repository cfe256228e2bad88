// A table at any of the cluster's routers, for calls that may be made twice.

import KVBase
import OperatorClient
import RESP

extension ClientError {
    var isOverQuota: Bool { message.hasPrefix("TRYAGAIN quota exceeded") }
}

/// Connects again, and asks again, where that can help: a file is on its way for hours, and daemons restart.
final class TableConnection {
    /// What passes by itself is waited for so long.
    private static let patienceSeconds = 60.0
    private static let pauseMilliseconds = 200

    let cluster: Cluster
    /// Its name.
    let table: Bytes
    /// Number of the table in its cluster, which no later one of the same name has.
    private(set) var number = ""
    private(set) var hasLeader = true
    private(set) var keepsConflicts = false
    private var router: RouterConnection?
    private let signals = SignalWatch()
    private var hasReportedQuota = false

    /// Throws at once when no router answers, or there is no such table.
    init(_ table: String, _ cluster: Cluster) throws(Failure) {
        self.table = Bytes(table.utf8)
        self.cluster = cluster
        router = try connect()
    }

    /// What `body` returns. It is called again after an error that passes by itself, on a new connection.
    /// A quota is waited for without a time limit, on the same connection: `body` must have read all its replies.
    func call<Result>(
        _ body: (RouterConnection) throws(ClientError) -> Result
    ) throws(Failure) -> Result {
        var troubledSince: UInt64?
        while true {
            let failure: Failure
            do throws(Failure) {
                let router = try reach()
                do throws(ClientError) {
                    return try body(router)
                } catch {
                    guard error.isOverQuota else { throw Failure(error) }
                    try waitForQuota(error)
                    troubledSince = nil
                    continue
                }
            } catch {
                failure = error
            }
            // A router goes on trying for about as long as its clients wait. What was sent to it must not come behind
            // what is sent next.
            let isOnItsWay = router != nil && failure.code != .unhealthy
            let pause = isOnItsWay ? Int(min(cluster.timeout, 60) * 1_000) : Self.pauseMilliseconds
            // There may be replies on it that nobody waits for any more.
            router = nil
            let now = Deadline.now()
            let since = troubledSince ?? now
            troubledSince = since
            guard [.unreachable, .unhealthy, .timeout].contains(failure.code),
                Double(now - since) / 1e9 < Self.patienceSeconds
            else { throw failure }
            if signals.waitForStop(milliseconds: pause) {
                throw Failure(.interrupted, "interrupted while retrying: \(failure.message)")
            }
        }
    }

    private func waitForQuota(_ refusal: ClientError) throws(Failure) {
        if !hasReportedQuota { Terminal.say("slowing down: \(refusal.message)") }
        hasReportedQuota = true
        if signals.waitForStop(milliseconds: Self.pauseMilliseconds) {
            throw Failure(.interrupted, "interrupted while throttled by a quota")
        }
    }

    private func reach() throws(Failure) -> RouterConnection {
        if let router { return router }
        let new = try connect()
        router = new
        return new
    }

    private func connect() throws(Failure) -> RouterConnection {
        let router = try cluster.router()
        let reply: RESPReply
        do throws(ClientError) {
            reply = try router.call([Bytes("KV.DESCRIBE".utf8), table], deadline: cluster.deadline)
        } catch {
            guard LegacyText.isMissingTable(error.message) else { throw Failure(error) }
            throw Failure(.refused, missing(router))
        }
        // Names and values in turn.
        let fields = reply.elements ?? []
        func field(_ name: String) -> String? {
            stride(from: 0, to: fields.count - 1, by: 2).first { fields[$0].text == name }
                .flatMap { fields[$0 + 1].text }
        }
        guard let found = field("id") else {
            throw Failure(.failure, "protocol error: unexpected response from the router: \(reply)")
        }
        guard number.isEmpty || number == found else {
            throw Failure(.refused, "the table was dropped and recreated")
        }
        number = found
        hasLeader = field("consistency") != "QUORUM"
        keepsConflicts = field("conflicts") == "KEEP"
        return router
    }

    /// Why there is no table of that name.
    private func missing(_ router: RouterConnection) -> String {
        let name = String(decoding: table, as: UTF8.self)
        let kind = try? router.call([Bytes("TYPE".utf8), table], deadline: cluster.deadline)
        switch kind?.text {
        case "string": return "'\(name)' is a string, not a table: read it with GET"
        case "hash": return "'\(name)' is an inline hash, not a table: read it with HGETALL"
        default:
            return "there is no table '\(name)'; to create it: " + Shell.kvctl("table create", name)
        }
    }
}
