/// The kind of a finding. The cases are in ranking order: a cause precedes everything that it can
/// explain. A code is never reused.
public enum FindingCode: String, CaseIterable, Sendable {
    // Outages of the whole cluster
    case noActiveController = "RK007"
    case noGroups = "RK001"
    case noRouter = "RK003"

    // Machines and networks
    case hostDown = "RK008"
    case outOfMemory = "RK088"
    case connectionLimit = "RK086"
    case memoryPressure = "RK087"
    case networkUnreliable = "RK029"
    case nodeCloned = "RK016"
    case nodeUnreachable = "RK026"
    case nodeDown = "RK020"
    case diskFault = "RK021"
    case diskFull = "RK022"
    case clocksJumped = "RK009"
    case clockSkew = "RK023"
    case nodeDegraded = "RK024"
    case routerDown = "RK006"
    case strayController = "RK004"
    case controllerMissing = "RK002"
    case cannotIssueCertificates = "RK073"
    case certificateNotRenewed = "RK072"
    case certificateExpiring = "RK076"

    // Load
    case tablesSeparated = "RK058"
    case hotKey = "RK050"
    case noisyTenant = "RK057"
    case sequentialWrites = "RK051"
    case sequentialScan = "RK052"
    case nodeOverloaded = "RK055"
    case groupHot = "RK056"

    // Replication
    case nodeOnProbation = "RK035"
    case noSpaceForSnapshot = "RK015"
    case groupUnavailable = "RK010"
    case replicasDiverged = "RK042"
    case followersLagging = "RK013"
    case replicaLagging = "RK012"
    case underReplicated = "RK011"
    case strandedWrites = "RK014"
    case repairSuspended = "RK032"
    case tombstonesKept = "RK081"

    // Operations and backups
    case operationStuck = "RK045"
    case sourceCopyRetained = "RK044"
    case operationBlocked = "RK040"
    case operationPaused = "RK041"
    case dataBackupNotConfigured = "RK064"
    case dataBackupLagging = "RK062"
    case metadataBackupLagging = "RK060"
    case dataBackupMaintenance = "RK065"
    case dataBackupGap = "RK063"
    case dataBackupCheckFailed = "RK066"

    // Symptoms
    case commandsAborted = "RK093"
    case clientErrors = "RK090"
    case highLatency = "RK091"
    case telemetryMissing = "RK092"

    // Configuration and capacity
    case nodeInMaintenance = "RK025"
    case daemonRefused = "RK028"
    case certificateNameInUse = "RK071"
    case rotationBlocked = "RK074"
    case timestampsAhead = "RK027"
    case clusterFilling = "RK084"
    case tableLimit = "RK085"
    case domainMajority = "RK036"
    case tooFewReplicas = "RK037"
    case singleRouter = "RK005"
    case groupTooLarge = "RK034"
    case keyspaceOutgrown = "RK054"
    case proposalsPending = "RK043"
    case staleBackendSettings = "RK061"
    case authenticationOff = "RK070"
    case noZones = "RK033"
    case noMetadataBackup = "RK067"
    case noDataBackup = "RK068"
    case noAlerting = "RK069"
    case noSpareCapacity = "RK030"
    case repairOff = "RK031"
    case weakTable = "RK080"
    case keyspaceSplit = "RK053"

    /// The path of the finding's runbook in the repository.
    public var runbook: String { "Runbooks/\(rawValue).md" }

    /// Whether a critical finding with this code means that client requests fail. False for a late backup, for example.
    var isOutage: Bool {
        switch self {
        case .noGroups, .noRouter, .groupUnavailable, .clientErrors: true
        default: false
        }
    }

    var isMissingData: Bool { self == .noActiveController || self == .telemetryMissing }
}
