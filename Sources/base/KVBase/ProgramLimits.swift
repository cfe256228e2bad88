/// The CPU time and memory that one command, script or transaction may use on a leader.
public struct ProgramLimits: Hashable, Sendable {
    /// The defaults of the settings `program.time` and `program.memory`.
    public static let standard = ProgramLimits(cpuTime: .seconds(30), memoryBytes: 1 << 30)

    public var cpuTime: Nanoseconds
    public var memoryBytes: Int

    public init(cpuTime: Nanoseconds, memoryBytes: Int) {
        self.cpuTime = cpuTime
        self.memoryBytes = memoryBytes
    }

    /// Returns limits with the lower CPU time and the lower memory limit of this value and `other`.
    public func capped(at other: ProgramLimits) -> ProgramLimits {
        ProgramLimits(
            cpuTime: min(cpuTime, other.cpuTime), memoryBytes: min(memoryBytes, other.memoryBytes))
    }
}
