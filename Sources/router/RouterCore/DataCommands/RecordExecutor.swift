// Operations on one record, with sequencers and consistency levels. Arguments 1 to 3 are the table, the key and the value.

import KVBase
import RESP
import RedisCommands
import ShardCore
import ValueCore

/// What the reply to a command on one record includes. Stored in the slot's `tally`.
enum RecordDetail: UInt32 {
    /// The acknowledgement level of a write, or the staleness of a read.
    case level = 1
    /// All conflicting values, and a context.
    case conflicts
    /// Nothing more. The command is a barrier, and can start over.
    case runsAlone
}

struct RecordExecutor: SessionComponent {
    let session: ClientSession

    func get(_ request: GetRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        guard let route = tableRoute(command, key: command[2]) else {
            return try inlineHashes.get(request, command, id)
        }
        if request.isQuorum || request.stalenessMax != nil, quorum.mayMissWrites(route) {
            throw DatabaseError(
                .refused,
                "STALE is not supported: reads of this table may miss writes (SLOPPY or WEAK), so their"
                    + " staleness cannot be bounded")
        }
        let destination = try collector.open(command, id)
        if request.stalenessMax != nil {
            replies[destination.slot].tally = RecordDetail.level.rawValue
        } else if quorum.keepsConflicts(route) {
            replies[destination.slot].tally = RecordDetail.conflicts.rawValue
        }
        // A read from the leader or a quorum satisfies any bound, and transactions always go to the leader.
        guard let bound = request.stalenessMax, router.knowsRequestLevels,
            !session.transaction.isPlanning, route.isLed
        else {
            return sender.submit(
                .get, request.isQuorum ? .quorumRead : [], nil, route, command[2], .noBytes,
                destination)
        }
        withUnsafeBytes(of: bound.count.littleEndian) {
            sender.submit(.get, .stale, nil, route, command[2], $0, destination)
        }
    }

    func put(_ options: RecordWriteOptions, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        guard session.database.hasTables else { throw .needsDatabaseZero }
        var acks = options.acks
        if acks != nil, !router.knowsRequestLevels {
            guard acks != .all else { throw .needsFormatVersion4 }
            // That includes the leader.
            acks = .majority
        }
        guard var route = tableRoute(command, key: command[2]) else {
            guard options.context == nil else {
                if session.isMapConfirmed { throw .contextNotSupported }
                return session.confirmMap(command)
            }
            // Before format version 6 a conversion changes the sequencer that the client has read.
            if let expected = options.expected, expected != .zero, session.isKnownHash(command),
                router.level < .hashConversion
            {
                return try inlineHashes.changeRecord(
                    .set(command[3]), if: expected, acks: acks, command, id)
            }
            return try hashes.createTable(for: command)
        }
        if let context = options.context {
            guard options.expected == nil, acks == nil else {
                throw id.definition.usageError ?? .syntax
            }
            return try quorum.replace(context, with: command[3], route, command, id)
        }
        if let acks {
            guard route.isLed else { throw .needsLeader("ACKS") }
            route.acks = acks
        }
        let destination = try collector.open(command, id)
        if acks != nil { replies[destination.slot].tally = RecordDetail.level.rawValue }
        sender.submit(.put, [], options.expected, route, command[2], command[3], destination)
    }

    func delete(_ options: RecordWriteOptions, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        guard let route = tableRoute(command, key: command[2]) else {
            return try deleteWithoutTable(options, command, id)
        }
        if let context = options.context {
            return try quorum.replace(context, with: nil, route, command, id)
        }
        sender.submit(
            .delete, .wantsPrevious, options.expected, route, command[2], .noBytes,
            try collector.open(command, id))
    }

    private func deleteWithoutTable(
        _ options: RecordWriteOptions, _ command: ParsedCommand, _ id: CommandID
    ) throws(DatabaseError) {
        guard session.database.hasTables else { throw .needsDatabaseZero }
        let (expected, isPlanning) = (options.expected, session.transaction.isPlanning)
        if options.context != nil,
            session.isKnownHash(command) || isPlanning && session.isMapConfirmed
        {
            throw .contextNotSupported
        }
        // In a table, an earlier command of the transaction on another field leaves this condition intact.
        if isPlanning, let expected, expected != .zero, router.level >= .multiKeyOperations,
            Limits.isValidTableName(command[1]),
            session.transaction.tryConversion(of: command.bytes(1))
        {
            return session.awaitGrowth(command)
        }
        // A transaction cannot first look whether the name is an inline hash. For the format version, see `put`.
        let isInPlace =
            isPlanning
            ? session.isMapConfirmed
            : expected != nil && session.isHashFound && router.level < .hashConversion
        if isInPlace, keyRoute(command[1]) != nil {
            return try inlineHashes.changeRecord(.remove, if: expected, command, id)
        }
        if session.isMapConfirmed {
            guard expected == nil else {
                throw DatabaseError(.conditionFailed, "there is no such table")
            }
            try collector.replyMissing(command, id)
        } else if session.isKnownHash(command) {
            try hashes.createTable(for: command)
        } else {
            hashes.lookUpName(command)
        }
    }
}
