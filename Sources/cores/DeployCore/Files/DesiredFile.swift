// A generated file, and what a change to it requires of the unit that reads it.

public enum ChangeEffect: Comparable, Sendable {
    case nothing, reload, restart
}

/// Owned by root, with mode 644. It holds no secrets.
public struct DesiredFile: Equatable, Sendable {
    public enum Kind: Equatable, Sendable {
        case settings(DaemonRole)
        /// The drop-in with the address of `kvrouter.socket`.
        case socket
        /// Any change has this effect.
        case other(ChangeEffect)
    }

    public var path: String
    public var content: String
    public var unit: String
    public var kind: Kind

    public var needsDaemonReload: Bool { path.hasPrefix("/etc/systemd/") }

    /// What the running `unit` needs after this file has replaced `old` (nil: there was none).
    public func effect(replacing old: String?) -> ChangeEffect {
        old == content ? .nothing : .restart
    }

    /// Whether `existing`, written by hand, configures the same, so that replacing it loses nothing
    /// but comments.
    public func isEquivalent(to existing: String) -> Bool { existing == content }
}
