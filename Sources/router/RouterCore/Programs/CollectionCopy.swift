// COPY with DB of a collection that has pages: the source's leader dumps it, and the destination's leader restores it.

import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

/// Continues the session's deferred barrier, which starts over if a shard changes meanwhile.
struct CollectionCopy {
    private let source: Bytes
    private let destination: Bytes
    private let request: CopyRequest
    private let slot: UInt32

    /// Precondition: the request names a database.
    init(_ command: ParsedCommand, _ request: CopyRequest, slot: UInt32) {
        (source, destination) = (command.bytes(1), command.bytes(2))
        (self.request, self.slot) = (request, slot)
    }

    func start(in session: ClientSession) {
        let dump = StandaloneProgram.Request(
            command: KeyTransfer.dump(source), database: session.database, isWrite: false)
        session.standalone.run(dump, slot: slot) { restore($1, in: $0) }
    }

    private func restore(_ dump: Result<Bytes, DatabaseError>, in session: ClientSession) {
        guard case .success(let reply) = dump,
            let parts = (try? RESPReply(parsing: reply))?.elements?.compactMap(\.bytes)
        else { return finish(dump, in: session) }
        // The source was deleted after the router had read it.
        guard !parts.isEmpty else {
            session.count(.put, nil, slot: slot)
            return session.finish(slot) { $0.integer(0) }
        }
        var denial: Denial?
        CommandReader.read(session.deferred.command) {
            denial = session.reauthorization.denial(of: $0)
        }
        if let denial { return session.refuse(denial, in: slot) }
        let restore = StandaloneProgram.Request(
            command: KeyTransfer.restore(
                parts, at: destination, replaces: request.replacesDestination),
            database: request.database!, isWrite: true)
        session.standalone.run(restore, slot: slot) { finish($1, in: $0) }
    }

    private func finish(_ result: Result<Bytes, DatabaseError>, in session: ClientSession) {
        let subject = SlowLog.Subject(key: destination)
        switch result {
        case .success(let reply): session.programSender.finish(slot, with: reply, about: subject)
        case .failure(let error):
            session.count(.put, error.code, slot: slot, about: subject)
            session.finish(slot) { $0.error(error) }
        }
    }
}
