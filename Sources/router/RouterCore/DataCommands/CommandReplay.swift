import RESP

/// Runs a queued command in its original reply slot, when its key turns out to be a table that the router's map lacked.
final class CommandReplay {
    private let pipeline: Pipeline

    /// The reply slot of the last replayed command that must finish before any other command of the connection starts.
    @exclusivity(unchecked) private var lastAlone: UInt32?

    init(_ pipeline: Pipeline) { self.pipeline = pipeline }

    /// Returns whether new commands must wait, because a replayed command is running alone.
    func blocksCommands() -> Bool {
        guard let slot = lastAlone else { return false }
        if !pipeline.replies.ring.isOpen(slot) { lastAlone = nil }
        return lastAlone != nil
    }

    /// Stops the connection from starting further commands until the running one, replayed or not, is answered.
    func runAlone() {
        guard let slot = pipeline.replayedSlot else { return pipeline.beginBarrier() }
        lastAlone = slot
        pipeline.suspendUntilAnswered()
    }

    /// Checks permissions and runs a command again, now on its table, in its original reply slot. Preconditions: the
    /// map has the table, and a command that must run alone has the oldest slot.
    func run(
        _ command: ParsedCommand, in slot: UInt32, _ dispatch: (ParsedCommand, CommandID) -> Void
    ) {
        let id = pipeline.commandID(slot)
        pipeline.replayedSlot = slot
        if pipeline.checkPermissions(command, id) { dispatch(command, id) }
        pipeline.replayedSlot = nil
    }
}
