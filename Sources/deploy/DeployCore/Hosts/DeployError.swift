// Why a deployment command stopped.

public struct DeployError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The category of the error, which determines kvctl's exit code.
    public enum Kind: String, Hashable, Sendable {
        /// SSH could not connect, or the connection was lost.
        case unreachable
        /// The SSH user cannot become root.
        case unprivileged
        /// Another deployment command holds the lock.
        case locked
        /// A precondition does not hold.
        case refused
        case unhealthy
        case timeout
        case failed
    }

    public var kind: Kind
    public var host: String?
    public var message: String

    public init(_ kind: Kind, host: String? = nil, _ message: String) {
        self.kind = kind
        self.host = host
        self.message = message
    }

    public var description: String { host.map { "\($0): \(message)" } ?? message }
}
