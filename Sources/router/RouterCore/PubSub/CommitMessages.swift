import KVBase
import PubSubCore

/// What a script or transaction in flight publishes if it commits, as far as the router knows before the response.
struct CommitMessages {
    /// The messages of a transaction's PUBLISH commands.
    var queued: [Publication] = []
    /// Whether a script appears to publish. Only its result names the channels.
    var hasScript = false
    /// Whether the program travels in a `TransactionPlan`, so that its result is the last part of the response.
    var isInPlan = false

    /// Has the possible receivers closed if the program may have committed in spite of `error`. Publishing instead
    /// could announce a write that never happened.
    func programDidFail(_ error: ErrorCode, of user: String, _ hub: HubLink) {
        guard error == .unknownOutcome else { return }
        if hasScript { return hub.reportLoss(of: nil, user: user) }
        for message in queued { hub.reportLoss(of: message, user: user) }
    }
}
