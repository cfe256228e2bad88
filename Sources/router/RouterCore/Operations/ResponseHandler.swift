// Passes a response to the component that waits for it, after checking the type of the key that it read.

import KVBase
import RedisCommands
import ShardCore
import ValueCore

struct ResponseHandler: SessionComponent {
    let session: ClientSession

    func receive(_ destination: Destination, _ answer: OperationAnswer) {
        // A scan that failed leaves pages in flight.
        guard session.isWaiting(for: destination) else { return }
        if programs.isWaiting(for: destination) { return programs.receive(destination, answer) }
        if evaluator.isWaiting(for: destination) { return evaluator.receive(destination, answer) }
        if standalone.isWaiting(for: destination) { return standalone.receive(destination, answer) }
        if multiKey.isWaiting(for: destination) { return multiKey.receive(destination, answer) }
        if droppedTables.receiveLookup(destination, answer) { return }
        let slot = replies[destination.slot]
        let id = CommandID(rawValue: slot.kind)
        if slot.isKept { return inlineHashes.receive(destination.slot, id, answer) }
        if answer.error == .isTable, let table = answer.claimant,
            replay.hasOvertakenDrop(of: table, destination.slot)
        {
            return receive(destination, .tableIsBeingDropped)
        }
        guard let rules = id.traits.typeRules, answer.isOfOtherType else {
            return deliver(destination, id, answer)
        }
        guard let table = answer.claimant else {
            return apply(rules.inlineHash, destination, id, answer)
        }
        receiveClaim(of: table, rules.table, destination, id, answer)
    }

    /// Takes an error of the router itself as the response.
    func receive(_ destination: Destination, _ error: DatabaseError) {
        if error.code == .tableNotFound, session.isWaiting(for: destination),
            !programs.isWaiting(for: destination), !evaluator.isWaiting(for: destination)
        {
            return droppedTables.tableWasDropped(destination)
        }
        Bytes(error.message.utf8).withUnsafeBytes {
            receive(
                destination,
                OperationAnswer(error: error.code, flags: [], sequencer: .zero, payload: $0))
        }
    }

    /// The error that the client gets for a response, if any.
    func error(of id: CommandID, _ answer: OperationAnswer) -> DatabaseError? {
        guard let error = answer.databaseError else { return nil }
        switch error.code {
        // A field has only the condition of `put(ifAbsent:)`, whose failure is a result.
        case .conditionFailed where id.traits.target == .fields: return nil
        case .isTable:
            // Outside transactions, `RequestRouter` handles the claims of dropped tables.
            if let table = error.table, router.core.claimant(table) != .table {
                return .tableIsBeingDropped
            }
            guard id.traits.deletesKeys else { return .keyIsTable }
            return DatabaseError(
                .overloaded,
                "a table of that name was created concurrently; nothing was deleted from it")
        default: return error
        }
    }

    private func receiveClaim(
        of table: TableID, _ rule: CommandTraits.TypeRule, _ destination: Destination,
        _ id: CommandID, _ answer: OperationAnswer
    ) {
        switch (router.core.claimant(table), id.traits.handler) {
        case (.table, .nameLookup), (.unknown, .nameLookup): deliver(destination, id, answer)
        case (.table, _) where replay.hasOvertakenDrop(of: table, destination.slot):
            receive(destination, .tableIsBeingDropped)
        case (.table, .watch): receive(destination, ClientSession.cannotWatchTable)
        case (.table, _): apply(rule, destination, id, answer)
        // A condition that the key is missing would fail until the claim is released.
        case (.gone, .exchange): receive(destination, .tableIsBeingDropped)
        // Releasing the claim counts as a change: until then the node cannot certify that the key is missing.
        case (.gone, .watch):
            var unknown = OperationAnswer.nothing
            unknown.sequencer = WatchedKey.neverMatches
            deliver(destination, id, unknown)
        case (.gone, _): deliver(destination, id, .nothing)
        case (.unknown, _):
            let record = Bytes(answer.payload)
            router.ask(about: table) { [weak session] error in
                guard let handler = session?.responses else { return }
                if let error { return handler.receive(destination, error) }
                record.withUnsafeBytes { bytes in
                    var again = answer
                    again.payload = bytes
                    handler.receive(destination, again)
                }
            }
        }
    }

    private func apply(
        _ rule: CommandTraits.TypeRule, _ destination: Destination, _ id: CommandID,
        _ answer: OperationAnswer
    ) {
        switch rule {
        case .accept: deliver(destination, id, answer)
        case .treatAsMissing: deliver(destination, id, .nothing)
        case .reject: receive(destination, .wrongKind)
        case .rejectTable: receive(destination, .keyIsTable)
        }
    }

    private func deliver(_ destination: Destination, _ id: CommandID, _ answer: OperationAnswer) {
        switch id.traits.handler {
        case .collector:
            collector.receive(destination, id, answer)
            if id.traits.isMultiKey { multiKey.drain() }
        case .watch:
            if answer.error == nil {
                session.transaction.recordWatch(Int(destination.part), answer.sequencer)
            }
            collector.receive(destination, id, answer)
        case .scan: scans.receive(destination, answer)
        case .exchange: exchange.receive(destination, answer)
        case .transaction where dividedBlock.isWaiting(for: destination):
            dividedBlock.receive(destination, answer)
        case .transaction: session.transactionDidEnd(answer)
        case .nameLookup: session.nameLookDidEnd(destination.slot, answer)
        // The response to a wait that was cancelled.
        case .program: break
        }
    }
}
