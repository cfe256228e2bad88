/// Error texts that programs identify by their text, because release 0.5 sends or stores no code for them. A new
/// distinction gets an `ErrorCode`, a `DatabaseError.Reason` or a JSON field instead.
public enum FrozenText {
    /// Starts the message of `ErrorCode.isTable`. The table's id follows.
    public static let isTablePrefix = "the name is that of table "
    /// The end of the error message for a table change that continues after its request has timed out. The audit log
    /// stores only the message.
    public static let stillRunningSuffix = "goes on without you"

    public static func tableID(inIsTable message: String) -> UInt32? {
        message.hasPrefix(isTablePrefix) ? UInt32(message.dropFirst(isTablePrefix.count)) : nil
    }

    public static func isStillRunning(_ message: String) -> Bool {
        message.hasSuffix(stillRunningSuffix)
    }

    /// Whether a daemon's `reason` in the security status says that it has no certificate.
    public static func isMissingCertificate(_ reason: String) -> Bool {
        reason.hasPrefix("has no certificate")
    }

    /// Whether a Redis error reply, whose code is only `ERR`, says that the table does not exist.
    public static func isMissingTable(_ reply: String) -> Bool { reply.hasSuffix("no such table") }

    /// Whether the text of an event log entry without a typed event reports a refusal.
    public static func isRefusal(_ text: String) -> Bool { text.hasPrefix("refused ") }

    /// Whether the text of an event log entry without a typed event reports the removal of a node.
    public static func isNodeRemoval(_ text: String) -> Bool { text.contains(") is forgotten: ") }
}
