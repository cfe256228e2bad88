import KVBase
import LeaderCommands
import PubSubCore
import ShardCore

/// Awaits the outcome of the scripts and transactions that were in flight when their client's connection closed, and
/// publishes the messages of those that commit. The client keeps its number in `RequestRouter` until then.
final class OrphanedPrograms {
    private struct Client {
        let number: UInt32
        let user: String
        /// The unanswered programs, by the slot to which their responses go.
        var programs: [UInt32: CommitMessages]
    }

    private unowned let router: Router
    private var clients: [Client] = []

    init(router: Router) { self.router = router }

    /// Takes over the programs of a closed session that could publish. Returns false if it has none, in which case the
    /// caller must close its client.
    func adopt(_ session: ClientSession) -> Bool {
        let (existing, connection) = (session.executors.existing, session.connection)
        var programs = existing.programs?.publishers ?? [:]
        programs.merge(existing.evaluator?.publishers ?? [:]) { $1 }
        guard !programs.isEmpty else { return false }
        let user = connection.publications.nextUser(as: connection.userName)
        clients.append(Client(number: connection.client, user: user, programs: programs))
        // What has had no effect so far must not be sent again.
        router.core.recallPlanned(of: connection.client) { _ in true }
        router.core.recallForbidden(of: connection.client) { _, _, _ in true }
        return true
    }

    func receive(_ destination: Destination, _ response: OperationResponse) {
        if let error = response.error { return receive(destination, error) }
        guard let (messages, user) = take(destination) else { return }
        let payload = messages.isInPlan ? (try? response.parts())?.last?.payload : response.payload
        guard let payload, let result = try? ProgramResult(payload) else {
            return messages.programDidFail(.unknownOutcome, of: user, router.hub)
        }
        for message in (result.ending == .finished ? messages.queued : []) + result.messages {
            router.publish(message, as: user, isCommitted: true)
        }
    }

    func receive(_ destination: Destination, _ error: ErrorCode) {
        guard let (messages, user) = take(destination) else { return }
        messages.programDidFail(error, of: user, router.hub)
    }

    private func take(_ destination: Destination) -> (CommitMessages, user: String)? {
        guard destination.part == ProgramSender.part,
            let index = clients.firstIndex(where: { $0.number == destination.client }),
            let messages = clients[index].programs.removeValue(forKey: destination.slot)
        else { return nil }
        return (messages, clients[index].user)
    }

    /// Closes the clients that have no operation left. Call it once all failures of the turn have been delivered.
    func closeFinished() {
        for client in clients where router.core.isIdle(client.number) {
            router.core.closeClient(client.number)
        }
        clients.removeAll { router.core.isIdle($0.number) }
    }
}
