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
        /// kvctl is missing on a host, or does not understand the command or the data.
        case incompatible
        /// The cluster rejected the certificate of every controller host from which kvctl called it.
        case unauthenticated
        /// Any other failure, including one whose outcome is unknown.
        case failed

        /// Classifies the nonzero exit code of a kvctl that ran on a host.
        public init(kvctlStatus: Int) {
            self =
                switch kvctlStatus {
                case 2, 78, 126, 127: .incompatible
                case 3, 5: .unhealthy
                case 4: .unauthenticated
                case 6: .timeout
                case 7: .refused
                default: .failed
                }
        }
    }

    public var kind: Kind
    public var host: String?
    public var message: String

    public init(_ kind: Kind, host: String? = nil, _ message: String) {
        self.kind = kind
        self.host = host
        self.message = message
    }

    /// Whether repeating the action cannot help. Retry loops stop at such an error, unless they are waiting for a
    /// change that would resolve it.
    public var isPermanent: Bool { ![.unhealthy, .timeout, .failed].contains(kind) }

    public var description: String { host.map { "\($0): \(message)" } ?? message }
}
