// Has a leader evaluate one command on behalf of a barrier, which continues with the reply.

import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

/// The barrier must be the session's deferred command: it starts over if the key's shard has changed.
struct StandaloneProgram: SessionComponent {
    /// Gets the command's reply in RESP2, which may be an error too. A key that is a table gives `keyIsTable`.
    typealias Completion = (ClientSession, Result<Bytes, DatabaseError>) -> Void

    struct Request {
        /// Argument 1 is its key.
        var command: [Bytes]
        var database: DatabaseID
        var isWrite: Bool
        /// It fails with `refused`, and has no effect, unless the key is a hash with pages.
        var requiresPagedHash = false
    }

    struct State {
        fileprivate var running:
            (request: Request, destination: Destination, completion: Completion)?
    }

    let session: ClientSession

    func isWaiting(for destination: Destination) -> Bool {
        destination.part == ProgramSender.part && session.standaloneState.running != nil
    }

    /// For when all slots are dropped.
    func reset() { session.standaloneState = State() }

    func run(_ request: Request, slot: UInt32, _ completion: @escaping Completion) {
        let destination = Destination(session.client, slot, ProgramSender.part)
        session.standaloneState.running = (request, destination, completion)
        send()
    }

    private func send() {
        let (request, destination, _) = session.standaloneState.running!
        var program = Program(version: .two)
        program.isTransaction = true
        program.requiresPagedHash = request.requiresPagedHash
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

    func receive(_ destination: Destination, _ answer: OperationAnswer) {
        if answer.error == .staleEpoch { return session.startOver() }
        do throws(DatabaseError) {
            if let error = answer.databaseError { throw error }
            let result = try ProgramResult(answer.payload)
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
        programSender.resolveClaim(of: table, for: destination) { session, claim in
            switch claim {
            case .table: session.standalone.end(.failure(.keyIsTable))
            case .dropped where session.programSender.mayRetry(destination):
                session.standalone.send()
            case .dropped: session.standalone.end(.failure(.tableIsBeingDropped))
            case .unknown(let error): session.standalone.end(.failure(error))
            }
        }
    }

    private func end(_ result: Result<Bytes, DatabaseError>) {
        programSender.forgetClaim()
        session.standaloneState.running.take()!.completion(session, result)
    }
}
