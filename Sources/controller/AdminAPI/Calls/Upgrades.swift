// Rolling upgrades. A `level` is a cluster format version.

import SecurityCore

extension API {
    public struct UpgradeStatus: APIRequest {
        public typealias Response = UpgradeView
        public static let endpoint = Endpoint(
            "upgrade.status", .viewer, .reads, "Show the progress of a rolling upgrade")

        public init() {}
    }

    public struct FinishUpgrade: APIRequest {
        public static let endpoint = Endpoint(
            "upgrade.finish", .operator, .changes,
            "Finalize the next format version; rollback becomes impossible")

        /// The names of stopped daemons that the upgrade should not wait for.
        public var without: [String]?

        public init(without: [String]? = nil) {
            self.without = without
        }
    }
}

public struct UpgradeView: Codable, Sendable {
    public struct Daemon: Codable, Sendable {
        public var name: String
        /// `controller`, `node` or `router`.
        public var kind: String
        /// The daemon's release; null until it has connected. It supports the format versions from `lowest` to
        /// `highest`.
        public var version: Nullable<String>
        public var lowest: Nullable<UInt8>
        public var highest: Nullable<UInt8>
        public var up: Bool
        /// Whether it is the active controller.
        public var acting: Bool
        /// Why the daemon blocks finalizing the next format version; null if it does not.
        public var obstacle: Nullable<String>

        public init(
            name: String, kind: String, version: Nullable<String>, lowest: Nullable<UInt8>,
            highest: Nullable<UInt8>, up: Bool, isActive: Bool, obstacle: Nullable<String>
        ) {
            self.name = name
            self.kind = kind
            self.version = version
            self.lowest = lowest
            self.highest = highest
            self.up = up
            self.acting = isActive
            self.obstacle = obstacle
        }
    }

    public var summary: String
    /// The finalized format version.
    public var level: UInt8
    /// The next format version, or null if this controller supports no later one.
    public var next: Nullable<UInt8>
    /// The phase of the upgrade:
    /// - `mixed`: some daemon does not support the next format version.
    /// - `waiting`: the next format version is waiting to be finalized.
    /// - `held`: an operator has put finalization on hold.
    /// - `closing`: finalization is in progress.
    /// - `done`: no upgrade is in progress.
    public var phase: String
    /// When `next` is finalized automatically, in milliseconds since 1970; null if not scheduled.
    public var risesAt: Nullable<UInt64>
    public var daemons: [Daemon]

    public init(
        summary: String, level: UInt8, next: Nullable<UInt8>, phase: String,
        finalizesAt: Nullable<UInt64>, daemons: [Daemon]
    ) {
        self.summary = summary
        self.level = level
        self.next = next
        self.phase = phase
        self.risesAt = finalizesAt
        self.daemons = daemons
    }
}
