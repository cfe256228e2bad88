import KVBase

/// The thread that evaluates a program, as its budget sees it.
public protocol ProgramThread: AnyObject {
    /// Reads the clock that the thread's limits refer to. It never goes back.
    func readTime() -> Nanoseconds
    /// Whether the result is no longer wanted.
    var isCancelled: Bool { get }
    /// Whether SCRIPT KILL has ended the program's scripts.
    var isKilled: Bool { get }
    /// Asks for more than the program's share. True if it may continue here, up to its limits.
    func extendShare() -> Bool
}

/// Measures the time and memory of one evaluation, and decides when it must end.
///
/// The *share* is what the program may use on its present thread. Beyond that it *yields*: the evaluation is discarded,
/// to be repeated with more. Only a program that exceeds its *limits* fails. Time counts per command, script or
/// transaction, and memory for the whole evaluation.
public final class ProgramBudget {
    public enum Resource { case time, memory }

    private static let yielded = DatabaseError(.unavailable, "the evaluation was interrupted")
    static let killed = DatabaseError(
        .refused, "Script killed by user with SCRIPT KILL... nothing was applied")
    /// How many small steps share one look at the clock.
    private static let stepsPerCheck = 8
    private static let smallStepBytes = 4 << 10

    @exclusivity(unchecked) public private(set) var hasYielded = false
    /// The reason to discard the current command, script or transaction.
    @exclusivity(unchecked) private(set) var failure: DatabaseError?
    /// The limit on the replies of a command, script or transaction.
    @exclusivity(unchecked) public internal(set) var replyBytesMax = Limits.programBytesMax
    /// The size of the records that the evaluation has read or written.
    @exclusivity(unchecked) var recordBytes = 0

    private let thread: any ProgramThread
    private let limits: ProgramLimits
    private let followsSettings: Bool
    @exclusivity(unchecked) private var share: ProgramLimits
    @exclusivity(unchecked) private var began = Nanoseconds.zero
    @exclusivity(unchecked) private var spent = Nanoseconds.zero
    @exclusivity(unchecked) private var yieldsAfter = Nanoseconds(.max)
    /// What the running command has reserved.
    @exclusivity(unchecked) private var commandBytes = 0
    /// The memory of the running script; nil outside of scripts.
    @exclusivity(unchecked) private var scriptBytes: Int?
    @exclusivity(unchecked) private var uncheckedSteps = 0

    /// `followsSettings` is false below format version 7, where the settings cannot change the limits.
    public init(
        _ limits: ProgramLimits, share: ProgramLimits, on thread: any ProgramThread,
        followsSettings: Bool = true
    ) {
        self.followsSettings = followsSettings
        self.limits = limits
        self.share = share.capped(at: limits)
        self.thread = thread
    }

    private var memoryBytes: Int { recordBytes + commandBytes + (scriptBytes ?? 0) }

    /// Yields after at most this much more time, because the evaluation must be repeated anyway.
    public func yield(within time: Nanoseconds) { yieldsAfter = min(yieldsAfter, spent + time) }

    func beginUnit() {
        (began, spent) = (thread.readTime(), .zero)
        if !hasYielded { failure = nil }
    }

    func endCommand() { commandBytes = 0 }

    /// Counts a step of a command that keeps `byteCount` more bytes until it ends. Throws if it must end now.
    func reserve(_ byteCount: Int) throws(DatabaseError) {
        commandBytes += byteCount
        uncheckedSteps += 1
        if byteCount > Self.smallStepBytes || uncheckedSteps >= Self.stepsPerCheck { try check() }
    }

    /// Throws if the evaluation must end.
    func check() throws(DatabaseError) {
        if let failure { throw failure }
        (spent, uncheckedSteps) = (thread.readTime() - began, 0)
        if thread.isCancelled || spent > yieldsAfter {
            (hasYielded, failure) = (true, Self.yielded)
        } else if scriptBytes != nil, thread.isKilled {
            failure = Self.killed
        } else if spent > share.cpuTime {
            didExceed(.time)
        } else if memoryBytes > share.memoryBytes {
            if share != limits, thread.extendShare() { share = limits }
            if memoryBytes > share.memoryBytes { didExceed(.memory) }
        }
        if let failure { throw failure }
    }

    // MARK: Scripts

    /// Returns the time that a script has left, and the most memory that it may have in total; nil if it must end.
    public func allowance(ofScriptUsing byteCount: Int) -> ProgramLimits? {
        scriptBytes = max(0, byteCount)
        guard (try? check()) != nil else { return nil }
        return ProgramLimits(
            cpuTime: share.cpuTime - spent, memoryBytes: share.memoryBytes - recordBytes)
    }

    public func endScript() { scriptBytes = nil }

    /// Ends the evaluation, because its share of the resource is used up.
    public func didExceed(_ resource: Resource) {
        guard failure == nil else { return }
        let limit: String
        let condition = followsSettings ? "" : ", which needs cluster format version 7"
        switch resource {
        // The interpreter reports an interruption as a lack of time.
        case .time where scriptBytes != nil && thread.isKilled:
            failure = Self.killed
            return
        case .time where share.cpuTime == limits.cpuTime && !thread.isCancelled:
            limit =
                "\(limits.cpuTime.count / 1_000_000) ms of CPU time (setting program.time\(condition))"
        case .memory where share.memoryBytes == limits.memoryBytes:
            limit = "\(limits.memoryBytes >> 20) MiB of memory (setting program.memory\(condition))"
        default:
            (hasYielded, failure) = (true, Self.yielded)
            return
        }
        failure =
            scriptBytes == nil
            ? DatabaseError(
                .tooLarge,
                "the command or transaction needs more than \(limit); nothing was applied")
            : DatabaseError(.refused, "the script needs more than \(limit); nothing was applied")
    }
}
