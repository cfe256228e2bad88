import KVBase

/// The thread that evaluates a program. It gives the `ProgramBudget` its clock and tells it of cancellation.
public protocol ProgramThread: AnyObject {
    /// Returns the current reading of the clock against which the program's time is measured. It never decreases.
    func readTime() -> Nanoseconds
    /// Whether the result is no longer wanted.
    var isCancelled: Bool { get }
    /// Whether SCRIPT KILL has ended the program's scripts.
    var isKilled: Bool { get }
    /// Asks to let the program exceed its share of this thread's resources. Returns true if it may continue on this
    /// thread up to its full limits.
    func extendShare() -> Bool
}

/// Measures the time and memory of one evaluation of a program, and decides when it must end.
///
/// The *share* is what the program may use on its present thread. Beyond that it *yields*: the evaluation is discarded,
/// to be repeated with a larger share. Only a program that exceeds its *limits* fails. Time counts per command, script
/// or transaction, and memory for the whole evaluation.
public final class ProgramBudget {
    public enum Resource { case time, memory }

    private static let yielded = DatabaseError(.unavailable, "the evaluation was interrupted")
    static let killed = DatabaseError(
        .refused, "Script killed by user with SCRIPT KILL... nothing was applied")
    /// The number of small `reserve` calls between two checks of the clock and the limits.
    private static let stepsPerCheck = 8
    private static let smallStepBytes = 4 << 10

    @exclusivity(unchecked) public private(set) var hasYielded = false
    /// The error for which the current command, script or transaction must be discarded; nil if it may continue.
    @exclusivity(unchecked) private(set) var failure: DatabaseError?
    /// The most bytes in the replies of a command, script or transaction.
    @exclusivity(unchecked) public internal(set) var replyBytesMax = Limits.programBytesMax
    /// The bytes of memory held by the records that the evaluation has read or written.
    @exclusivity(unchecked) var recordBytes = 0

    private let thread: any ProgramThread
    private let limits: ProgramLimits
    @exclusivity(unchecked) private var share: ProgramLimits
    @exclusivity(unchecked) private var began = Nanoseconds.zero
    @exclusivity(unchecked) private var spent = Nanoseconds.zero
    @exclusivity(unchecked) private var yieldsAfter = Nanoseconds(.max)
    /// The bytes of memory that the running command has reserved.
    @exclusivity(unchecked) private var commandBytes = 0
    /// The bytes of memory that the running script uses; nil outside of scripts.
    @exclusivity(unchecked) private var scriptBytes: Int?
    @exclusivity(unchecked) private var uncheckedSteps = 0

    public init(_ limits: ProgramLimits, share: ProgramLimits, on thread: any ProgramThread) {
        self.limits = limits
        self.share = share.capped(at: limits)
        self.thread = thread
    }

    private var memoryBytes: Int { recordBytes + commandBytes + (scriptBytes ?? 0) }

    /// Makes the evaluation yield after at most `time` more, because it must be repeated anyway.
    public func yield(within time: Nanoseconds) { yieldsAfter = min(yieldsAfter, spent + time) }

    func beginUnit() {
        (began, spent) = (thread.readTime(), .zero)
        if !hasYielded { failure = nil }
    }

    func endCommand() { commandBytes = 0 }

    /// Charges `byteCount` bytes to the running command until it ends. Checks the limits after a large reservation or
    /// every few calls, and throws if the evaluation must end.
    func reserve(_ byteCount: Int) throws(DatabaseError) {
        commandBytes += byteCount
        uncheckedSteps += 1
        if byteCount > Self.smallStepBytes || uncheckedSteps >= Self.stepsPerCheck { try check() }
    }

    /// Checks the time, the memory and cancellation, and throws if the evaluation must yield or fail.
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

    /// Records that the running script uses `byteCount` bytes. Returns the time that it has left and the most memory
    /// that it may use in total; nil if it must end.
    public func allowance(ofScriptUsing byteCount: Int) -> ProgramLimits? {
        scriptBytes = max(0, byteCount)
        guard (try? check()) != nil else { return nil }
        return ProgramLimits(
            cpuTime: share.cpuTime - spent, memoryBytes: share.memoryBytes - recordBytes)
    }

    public func endScript() { scriptBytes = nil }

    /// Ends the evaluation, because its share of `resource` is used up. It fails if the share is the full limit or the
    /// script was killed, and otherwise yields, to be repeated.
    public func didExceed(_ resource: Resource) {
        guard failure == nil else { return }
        let limit: String
        switch resource {
        // The interpreter reports an interruption as a lack of time.
        case .time where scriptBytes != nil && thread.isKilled:
            failure = Self.killed
            return
        case .time where share.cpuTime == limits.cpuTime && !thread.isCancelled:
            limit =
                "\(limits.cpuTime.count / 1_000_000) ms of CPU time (setting program.time)"
        case .memory where share.memoryBytes == limits.memoryBytes:
            limit = "\(limits.memoryBytes >> 20) MiB of memory (setting program.memory)"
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
