import KVBase
import SecurityCore

/// What a controller stores with its first transaction if it finds the metadata empty.
public struct NewCluster: Sendable {
    /// Only tests and simulators choose a version below the highest.
    public var formatVersion: FormatVersion
    /// The state that the founding controllers derived from their settings. Its number is 0 unless
    /// they require authentication.
    public var security: SecurityState

    public init(formatVersion: FormatVersion = .highest, security: SecurityState = SecurityState())
    {
        self.formatVersion = formatVersion
        self.security = security
    }
}
