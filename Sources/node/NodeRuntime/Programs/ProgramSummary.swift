import KVBase
import LeaderCommands

/// What the event loop needs to know about a large output. The worker prepares it, so that the loop does no work for
/// each command or record.
struct ProgramSummary: Sendable {
    /// One sampled key, which represents a run of `commandCount` consecutive commands in the load statistics.
    struct KeySample: Sendable {
        let key: Bytes
        let commandCount: Int
        let duration: Nanoseconds
    }

    /// An output is large if it has more commands, effects or messages than this.
    static let threshold = 1_024
    /// The limit on the number of key samples. Once `lines` has this many entries, further scripts also share one
    /// entry.
    static let detailsMax = 256

    /// The encoded result.
    let result: Bytes
    /// The replies, if they exceed a frame and are not in `result`.
    let replyPieces: [Bytes]?
    let replyBytes: Int
    /// The written bytes to charge against quotas, beyond those that the router has counted (`ProgramCharges.bytes`).
    let writtenBytes: Int
    /// The duration of all commands.
    let duration: Nanoseconds
    private(set) var keys: [KeySample] = []
    /// The call statistics for each command name. Their CPU time field holds the elapsed time instead.
    private(set) var lines: [CommandCosts.Line] = []

    /// Summarizes `output`, or returns nil unless it exceeds `threshold` or its replies are cut into pieces.
    /// `sentBytes` is the size of the program. `replyID` is the transfer ID for replies that exceed a frame, or nil if
    /// they must not be cut into pieces.
    init?(_ output: ProgramRunner.Output, sentBytes: Int, replyID: UInt64? = nil) {
        let runs = output.runs
        let divided = replyID.flatMap { ReplyTransfer.divide(output.result, as: $0) }
        let count = max(runs.count, output.effects.count, output.result.messages.count)
        guard divided != nil || count > Self.threshold else { return nil }
        (result, replyPieces) = (divided?.result ?? output.result.encode(), divided?.pieces)
        replyBytes = output.result.replies.reduce(0) { $0 + $1.count }
        writtenBytes = ProgramCharges.bytes(for: output, sentBytes: sentBytes)
        duration = runs.reduce(.zero) { $0 + $1.duration }
        sampleKeys(of: output)
        var indexes: [String: Int] = [:]
        for run in runs {
            var name = run.name
            if lines.count >= Self.detailsMax, indexes[name] == nil, run.isScript {
                name = "script (other)"
            }
            if indexes[name] == nil {
                indexes[name] = lines.count
                lines.append(CommandCosts.Line(name: name))
            }
            lines[indexes[name]!].add(
                CommandCosts.Call(
                    name: name, outcome: run.outcome, cpuTime: run.duration, duration: run.duration)
            )
        }
    }

    private mutating func sampleKeys(of output: ProgramRunner.Output) {
        let count = output.keys.count
        let step = max(1, (count + Self.detailsMax - 1) / Self.detailsMax)
        // A fixed position would always find the same command of a repeating pattern.
        var random = SeededRandom(seed: UInt64(count))
        for start in stride(from: 0, to: count, by: step) {
            let range = start..<min(start + step, count)
            let runs = output.runs[range.clamped(to: output.runs.indices)]
            keys.append(
                KeySample(
                    key: output.keys[start + Int(random.below(UInt64(range.count)))],
                    commandCount: range.count, duration: runs.reduce(.zero) { $0 + $1.duration }))
        }
    }
}
