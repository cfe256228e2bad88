/// Totals the input that clients have buffered. Unauthenticated clients count separately, so they cannot displace users.
struct InputBudget {
    /// The bytes of input that count against the budget for one client.
    struct Share: Equatable {
        /// The bytes of an incomplete or deferred command, of the commands queued by MULTI, and of watched keys.
        var unfinished = 0
        /// All bytes received from a client that has yet to authenticate, such as a pipeline behind an AUTH that is
        /// being verified.
        var unauthenticated = 0
    }

    static let unauthenticatedBytesMax = 32 << 20

    private(set) var total = Share()

    mutating func replace(_ old: Share, with new: Share) {
        total.unfinished += new.unfinished - old.unfinished
        total.unauthenticated += new.unauthenticated - old.unauthenticated
        invariant(total.unfinished >= 0 && total.unauthenticated >= 0)
    }

    /// Whether to refuse an unauthenticated client, because it has sent more input than a login needs while the total
    /// of all such clients exceeds `unauthenticatedBytesMax`.
    func refuses(_ share: Share) -> Bool {
        share.unauthenticated > LoginAllowance.bytesMax
            && total.unauthenticated > Self.unauthenticatedBytesMax
    }
}
