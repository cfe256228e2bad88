import RESP
import RedisCommands
import SecurityCore
import ShardCore

/// Applies quotas to a connection. A command is admitted once, before it has any effect, so it is never refused halfway.
struct QuotaGate {
    private var isDelaying = false

    /// Decides whether quotas let the command run. A transaction is admitted or refused as a whole, at EXEC. After
    /// `.delay` the caller must defer the command.
    mutating func admit(
        _ command: ParsedCommand, in transaction: ClientTransaction, of account: Account?,
        database: DatabaseID,
        hasPendingReplies: Bool, router: Router
    ) -> QuotaLimiter.Admission {
        guard let account else { return .run }
        var scope = QuotaScope(user: account.name, database: database)
        func add(_ command: ParsedCommand) {
            guard let keys = Self.recordKeys(of: command, account, in: database) else { return }
            scope.add(keys: keys, in: router.core.map)
            if keys.count == 2,
                case .store(.copy(let parse)) = CommandTable.find(command)?.definition.body,
                let destination = try? parse(command).database
            {
                scope.add(destination: destination)
            }
        }
        if transaction.isOpen {
            guard command.count == 1, command.argument(0, is: "EXEC") else { return .run }
            CommandReader.read(transaction.commands, add)
        } else {
            add(command)
        }
        let admission = router.quotas.admit(
            scope, hasPendingReplies: hasPendingReplies, now: router.now)
        isDelaying = admission == .delay
        return admission
    }

    /// Makes the connection's deferred command go through `admit` again when it resumes, since a quota may be exhausted
    /// by then.
    mutating func revokeAdmission() { isDelaying = true }

    /// Returns true if the deferred command was already admitted before it was deferred, and false if it must go
    /// through `admit` again. Call this once when the command resumes; it clears that state.
    mutating func resumeDeferred() -> Bool {
        defer { isDelaying = false }
        return !isDelaying
    }

    /// Returns the keys whose records the command uses; nil if it uses none, or is malformed or forbidden.
    private static func recordKeys(
        of command: ParsedCommand, _ account: Account, in database: DatabaseID
    )
        -> [UnsafeRawBufferPointer]?
    {
        guard let id = CommandTable.find(command), id.traits.usesRecords,
            id.spec.accepts(command.count),
            account.denial(ofNamesIn: command, id, in: database) == nil
        else { return nil }
        return id.definition.spec.keyPositions(of: command).map { command[$0] }
    }
}
