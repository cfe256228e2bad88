// Attributes each reply of a connection to its command in `CommandStatistics`, and each error to its word.

import KVBase

/// A command counts when it is answered, and therefore once, however often it was deferred or sent.
struct CallRecorder: SessionComponent {
    struct State {
        /// The client's latest command. No later one begins while it is deferred or has a slot without its ID.
        fileprivate var latest = Call()
        /// The command within EXEC that is being planned.
        fileprivate var planned = Call()
        /// Commands that were answered during planning. They count only if the transaction commits.
        fileprivate var uncommitted: [(id: CommandID, outcome: CommandStatistics.Outcome)] = []
        /// The first words of their errors.
        fileprivate var uncommittedErrors: [String] = []
    }

    fileprivate struct Call {
        var id = CommandID.other
        var isAdmitted = false
        var began = Instant.origin
    }

    let session: ClientSession

    private var current: Call {
        get {
            session.transaction.isPlanning
                ? session.recorderState.planned : session.recorderState.latest
        }
        nonmutating set {
            if session.transaction.isPlanning {
                session.recorderState.planned = newValue
            } else {
                session.recorderState.latest = newValue
            }
        }
    }

    /// Call before a command is checked. Nil for input that is no known command.
    func begin(_ id: CommandID?) { current = Call(id: id ?? .other, began: router.now) }

    /// The command has passed its checks, so an error from now on is a failure instead of a rejection.
    func admit() { current.isAdmitted = true }

    /// The current command was answered without a slot of its own.
    func didReply(isError: Bool) {
        let call = current
        if call.isAdmitted {
            record(call.id, isError ? .failed : .succeeded, since: call.began)
        } else if isError {
            // The only other reply before admission is QUEUED.
            record(call.id, .rejected, since: call.began)
        }
    }

    func didFinish(_ id: CommandID, opened: Instant, isError: Bool) {
        switch id {
        case .other: didReply(isError: isError)
        // Unless a lookup fails, its command runs again.
        case .nameLookup, .scriptLookup: if isError { didReply(isError: true) }
        default: record(id, isError ? .failed : .succeeded, since: opened)
        }
    }

    func didWriteError(_ word: String) {
        if session.transaction.isPlanning {
            session.recorderState.uncommittedErrors.append(word)
        } else {
            router.errorStatistics.record(word)
        }
    }

    func transactionDidCommit() {
        for word in session.recorderState.uncommittedErrors { router.errorStatistics.record(word) }
        for (id, outcome) in session.recorderState.uncommitted {
            router.commandStatistics.record(id, outcome, took: .zero)
        }
        reset()
    }

    /// For when all slots are dropped.
    func reset() {
        session.recorderState.uncommitted = []
        session.recorderState.uncommittedErrors = []
    }

    private func record(_ id: CommandID, _ outcome: CommandStatistics.Outcome, since: Instant) {
        if session.transaction.isPlanning {
            session.recorderState.uncommitted.append((id, outcome))
        } else {
            router.commandStatistics.record(id, outcome, took: router.now - since)
        }
    }
}
