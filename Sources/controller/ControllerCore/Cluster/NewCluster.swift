import KVBase
import SecurityCore

/// What a controller stores with its first transaction if it finds the metadata empty.
public struct NewCluster: Sendable {
    /// The new cluster's format version. Only tests and simulators choose one below the highest.
    public var formatVersion: FormatVersion
    /// The security state that the first controllers derived from their settings. `number` is 0 without authentication.
    public var security: SecurityState

    public init(formatVersion: FormatVersion = .highest, security: SecurityState = SecurityState())
    {
        self.formatVersion = formatVersion
        self.security = security
    }
}
