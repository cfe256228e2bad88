import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

/// Runs COPY of a paged collection to another database: the source's leader dumps it, and the destination's leader
/// restores it. The COPY remains the connection's deferred command, and starts over if a shard changes.
struct CollectionCopy {
    private let source: Bytes
    private let destination: Bytes
    private let request: CopyRequest
    private let slot: UInt32
    private let pipeline: Pipeline
    /// Runs the dump and the restore. Unowned, because its completion handler retains this `CollectionCopy` while
    /// either runs.
    private unowned let standalone: StandaloneProgram

    /// Prepares the copy of the key in argument 1 to the key in argument 2. Precondition: `request` names a destination
    /// database.
    init(
        _ command: ParsedCommand, _ request: CopyRequest, slot: UInt32, _ pipeline: Pipeline,
        _ standalone: StandaloneProgram
    ) {
        (source, destination) = (command.bytes(1), command.bytes(2))
        (self.request, self.slot) = (request, slot)
        (self.pipeline, self.standalone) = (pipeline, standalone)
    }

    func start(from database: DatabaseID) {
        let dump = StandaloneProgram.Request(
            command: KeyTransfer.dump(source), database: database, isWrite: false)
        standalone.run(dump, slot: slot) { self.restore($0) }
    }

    private func restore(_ dump: Result<Bytes, DatabaseError>) {
        guard case .success(let reply) = dump,
            let parts = (try? RESPReply(parsing: reply))?.elements?.compactMap(\.bytes)
        else { return finish(dump) }
        // The source was deleted after the router had read it.
        guard !parts.isEmpty else { return pipeline.complete(slot, as: .put) { $0.integer(0) } }
        var denial: Denial?
        CommandReader.read(pipeline.deferred.command) {
            denial = pipeline.connection.currentDenial(of: $0)
        }
        if let denial { return pipeline.refuse(denial, in: slot) }
        let restore = StandaloneProgram.Request(
            command: KeyTransfer.restore(
                parts, at: destination, replaces: request.replacesDestination),
            database: request.database!, isWrite: true)
        standalone.run(restore, slot: slot) { finish($0) }
    }

    private func finish(_ result: Result<Bytes, DatabaseError>) {
        let subject = SlowLog.Subject(key: destination)
        switch result {
        case .success(let reply): pipeline.finish(slot, with: reply, about: subject)
        case .failure(let error): pipeline.complete(slot, as: .put, error, about: subject)
        }
    }
}
