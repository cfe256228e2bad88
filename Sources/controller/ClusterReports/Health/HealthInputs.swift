// What the health checks need to know beyond the controller core's state.

import AdminAPI
import ControllerCore
import HealthCore
import KVBase
import TelemetryCore

/// The active controller's own settings, connections and services.
public struct HealthInputs {
    /// The RPC address that other daemons use.
    let address: String
    /// Whether `address` names a host other than loopback.
    public var hasExternalHost = false
    public var controllers: [ControllerView] = []
    public var strayControllers: [StrayController] = []
    public var connectedRouters = 0
    /// The daemon or tool behind each connection.
    public var peers: [ConnectionID: Subject] = [:]
    public var clocks: ClockSkewCheck?
    /// Hosts whose connections are refused repeatedly.
    public var refusedHosts: [(host: String, reason: String)] = []
    public var canSignCertificates = false
    public var usesEtcd = false
    /// Describes what to change in the controller's settings if they still name the previous metadata backend;
    /// otherwise nil.
    public var staleSettings: String?
    /// The disk usage in percent at which a notice is raised. Nil uses the setting `health.limit.percent`.
    public var diskNoticePercent: UInt64?
    /// The state of the metadata backup, or nil if it is not configured. The same holds for `dataBackup`.
    public var metadataBackup: MetadataBackupState?
    public var dataBackup: DataBackupState?
    /// The heartbeats received from Alertmanager, or nil to skip the check that alerting works.
    public var alertingHeartbeats: AlertingCheck.Heartbeats?

    public init(address: String) { self.address = address }
}

/// The inputs of the checks that run once a second.
public struct TelemetryInputs {
    let telemetry: ClusterTelemetry
    let checksTraffic: Bool
    /// The names of the live daemons, which should send telemetry.
    public var nodes: [String] = []
    public var routers: Set<String> = []
    /// The certificates of the active controller, which sends no telemetry.
    public var ownCertificates: [CertificateValidity] = []
    public var ownMemory: (state: MemoryState, uptime: Nanoseconds)?

    public init(_ telemetry: ClusterTelemetry, checksTraffic: Bool) {
        (self.telemetry, self.checksTraffic) = (telemetry, checksTraffic)
    }
}
