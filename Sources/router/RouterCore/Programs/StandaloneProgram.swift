import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

/// Has a leader evaluate one internal command on behalf of a client command that runs alone on its connection, and
/// passes the reply to a completion handler.
///
/// The client command must be the session's deferred command, because it starts over if the key's shard has changed.
final class StandaloneProgram {
    /// A handler that receives the command's reply in RESP2, which may itself be an error reply, or the failure of the
    /// program. A key that is a table fails with `keyIsTable`.
    typealias Completion = (Result<Bytes, DatabaseError>) -> Void

    struct Request {
        /// The command's arguments, of which argument 1 is its key.
        var command: [Bytes]
        var database: DatabaseID
        var isWrite: Bool
    }

    private let router: Router
    private let pipeline: Pipeline
    private let programSender: ProgramSender

    @exclusivity(unchecked) private var running:
        (request: Request, destination: Destination, completion: Completion)?

    init(_ pipeline: Pipeline, _ programSender: ProgramSender) {
        router = pipeline.router
        (self.pipeline, self.programSender) = (pipeline, programSender)
    }

    func isWaiting(for destination: Destination) -> Bool {
        destination.part == ProgramSender.part && running != nil
    }

    /// Forgets the running program without calling its completion handler. Call this when the connection drops all its
    /// reply slots.
    func reset() { running = nil }

    func run(_ request: Request, slot: UInt32, _ completion: @escaping Completion) {
        let destination = pipeline.destination(slot, ProgramSender.part)
        running = (request, destination, completion)
        send()
    }

    private func send() {
        let (request, destination, _) = running!
        var program = Program(version: .two)
        program.isTransaction = true
        CommandEncoder.append(request.command, to: &program.commands)
        let route = request.command[1].withUnsafeBytes {
            router.core.map.route(ofName: $0, in: request.database)
        }
        do {
            try programSender.submit(
                program, isLogged: request.isWrite, to: route, of: request.database, destination)
        } catch {
            end(.failure(error))
        }
    }

    func receive(_ destination: Destination, _ response: OperationResponse) {
        if response.error == .staleEpoch { return pipeline.startOver() }
        do throws(DatabaseError) {
            if let error = response.databaseError { throw error }
            let result = try programSender.result(in: response.payload)
            switch result.ending {
            case .finished where result.replies.count == 1: end(.success(result.replies[0]))
            case .failed(let error): throw error
            case .claimed(let table): resolveClaim(of: table, destination)
            default: throw ProgramSender.invalidReplyCount
            }
        } catch {
            end(.failure(error))
        }
    }

    private func resolveClaim(of table: TableID, _ destination: Destination) {
        programSender.resolveClaim(of: table, for: destination) { [unowned self] claim in
            switch claim {
            case .table: end(.failure(.keyIsTable))
            case .dropped where programSender.mayRetry(destination):
                send()
            case .dropped: end(.failure(.tableIsBeingDropped))
            case .unknown(let error): end(.failure(error))
            }
        }
    }

    private func end(_ result: Result<Bytes, DatabaseError>) {
        programSender.forgetClaim()
        running.take()!.completion(result)
    }
}
