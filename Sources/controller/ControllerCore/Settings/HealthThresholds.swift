// The `health.*` settings. The checks that use them run outside this core.

import KVBase

public struct HealthThresholds: Sendable {
    private let runtime: RuntimeSettings

    public init(of controller: Controller) { runtime = controller.records.runtime }

    public var sustain: Nanoseconds { runtime.time(.healthSustain) }
    public var errorsPercent: UInt64 { runtime[.healthErrorsPercent] }
    public var latencyFactor: UInt64 { runtime[.healthLatencyFactor] }
    public var latencyMin: Nanoseconds { runtime.time(.healthLatencyMin) }
    public var clientPercent: UInt64 { runtime[.healthClientPercent] }
    public var clientRate: UInt64 { runtime[.healthClientRate] }
    public var stuckAfter: Nanoseconds { runtime.time(.healthStuckAfter) }
    public var certificateBefore: Nanoseconds { runtime.time(.healthCertificateBefore) }
    public var limitPercent: UInt64 { runtime[.healthLimitPercent] }
}
