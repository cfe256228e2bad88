import KVBase
import RESP
import RedisCommands
import ShardCore

/// The commands of a transaction beyond `headCommandsMax` or `Limits.programBytesMax`, in chunks that EXEC plans in
/// one turn each.
struct TransactionOverflow {
    /// The properties of a command that matter to the checks before EXEC: its ID, and whether it has a key outside the
    /// hash slot `firstSlot`.
    private struct Kind: Hashable {
        let id: UInt16
        let hasOtherSlot: Bool
    }

    static let headCommandsMax = 2 * Limits.atomicOperationsMax
    private static let chunkBytes = 512 << 10
    private static let chunkCommandsMax = 1_024

    private(set) var chunks: [Bytes] = []
    private(set) var byteCount = 0
    private var lastChunkCount = 0
    private var kinds: Set<Kind> = []
    private var firstSlot: UInt16?

    var isEmpty: Bool { chunks.isEmpty }

    /// Adds a command, and returns whether it is the first of its `Kind` or names a table. Such commands represent all
    /// others in the checks before EXEC, which would otherwise read the whole transaction in one turn.
    mutating func append(_ command: ParsedCommand, _ id: CommandID, namesTable: Bool) -> Bool {
        if isEmpty || lastChunkCount == Self.chunkCommandsMax
            || chunks.last!.count + command.byteCount > Self.chunkBytes
        {
            chunks.append([])
            lastChunkCount = 0
        }
        let (last, before) = (chunks.count - 1, chunks.last!.count)
        if before == 0 { chunks[last].reserveCapacity(command.byteCount + 16 * command.count) }
        command.encode(into: &chunks[last])
        lastChunkCount += 1
        byteCount += chunks[last].count - before
        var hasOtherSlot = false
        // Channels have no slots.
        for position in id.spec.keyPositions(of: command) where id.spec.group != .pubsub {
            let slot = HashSlot.of(command[position])
            if firstSlot == nil {
                firstSlot = slot
                // An earlier command of this kind may have had no key.
                kinds = []
            }
            hasOtherSlot = hasOtherSlot || slot != firstSlot
        }
        return namesTable
            || kinds.insert(Kind(id: id.rawValue, hasOtherSlot: hasOtherSlot)).inserted
    }
}
