// Commands that look at several names and then change them, all at once: RENAME, MSETNX. What they
// saw is the condition of the change; if somebody else was faster, they start over.

import KVBase
import RESP
import RouterCore
import ShardCore
import ValueCore

/// One of them under way. It runs alone on its connection.
struct RunningExchange {
    /// A record as it was found.
    struct Found {
        /// `.zero`: there is none.
        var sequencer = Sequencer.zero
        /// As `look` answers it.
        var record: Bytes = []
    }

    var id: CommandID
    var slot: UInt32
    /// In the order of the names.
    var found: [Found]
    var asked: Int
}

extension ClientSession {
    /// The part of the answer to the change itself; those before it are of names.
    private static let changePart = UInt32.max
    /// The part of the answer to `confirmBothExist`.
    private static let confirmationPart = UInt32.max - 1

    /// `names`: where they stand.
    func exchange(_ command: ParsedCommand, _ id: CommandID, _ names: [Int]) {
        guard names.count <= Limits.commandFieldsMax else { return refuseTooMany(names.count) }
        guard checkSizes(command) else { return }
        guard router.core.map.route(ofName: command[1]) != nil else { return createNames(command) }
        postpone(command, .working)
        let slot = openSlot(id)
        exchange = RunningExchange(
            id: id, slot: slot,
            found: Array(repeating: RunningExchange.Found(), count: names.count),
            asked: names.count)
        for (part, place) in names.enumerated() {
            let isMoved = part == 0 && id != .msetnx
            look(
                at: command[place], isMoved ? [] : .withoutValue,
                Destination(client, slot, UInt32(part)))
        }
    }

    /// COPY reads one name and changes the other: they may be in different groups.
    func copy(_ command: ParsedCommand) {
        var place = 3
        while place < command.count {
            if command.argument(place, is: "REPLACE") {
                place += 1
            } else if command.argument(place, is: "DB"), place + 1 < command.count {
                guard command.integer(place + 1) == 0 else {
                    return reply(DatabaseError(.invalidRequest, "DB index is out of range"))
                }
                place += 2
            } else {
                return refuseSyntax()
            }
        }
        guard compareBytes(command[1], command[2]) != 0 else {
            return reply(
                DatabaseError(
                    .invalidRequest, "source and destination objects are the same"))
        }
        exchange(command, .copy, [1])
    }

    func exchangeDidReceive(_ destination: Destination, _ answer: OperationAnswer) {
        guard destination.part != Self.changePart else { return exchangeDidEnd(answer) }
        guard destination.part != Self.confirmationPart else { return confirmationDidEnd(answer) }
        if let error = answer.databaseError { return endExchange(error) }
        if answer.isFound {
            exchange!.found[Int(destination.part)] = RunningExchange.Found(
                sequencer: answer.sequencer, record: Bytes(answer.payload))
        }
        exchange!.asked -= 1
        guard exchange!.asked == 0 else { return }
        // The command as it came, which is kept so that it can start over.
        let kept = deferred.command
        do throws(DatabaseError) {
            try kept.withRawBytes { (bytes) throws(DatabaseError) in
                var reader = CommandReader()
                try reader.receive(bytes) { command in
                    if case .command(let command) = command { change(command) }
                    return true
                }
            }
        } catch {
            endExchange(error)
        }
    }

    /// Everything was looked at.
    private func change(_ command: ParsedCommand) {
        // The table of names is there, unless the map is being repaired.
        guard router.core.map.route(ofName: command[1]) != nil else { return startOver() }
        let (id, slot, found) = (exchange!.id, exchange!.slot, exchange!.found)
        let destination = Destination(client, slot, Self.changePart)
        guard id != .msetnx else {
            guard found.allSatisfy({ $0.sequencer == .zero }) else {
                return endExchange { $0.integer(0) }
            }
            let places = stride(from: 1, to: command.count, by: 2)
            return change(
                places.map { (command[$0], .value(ValueUpdate(.set(command[$0 + 1])))) },
                unlessNew: places.map { (command[$0], .zero) }, destination)
        }
        guard found[0].sequencer != .zero else {
            if id == .copy { return endExchange { $0.integer(0) } }
            return endExchange(DatabaseError(.invalidRequest, "no such key"))
        }
        found[0].record.withUnsafeBytes { record in
            guard
                let value = try? StoredValue(
                    flags: record[0], UnsafeRawBufferPointer(rebasing: record[1...]))
            else {
                return endExchange(
                    DatabaseError(.malformed, "corrupt record: cannot decode the stored value"))
            }
            if id == .copy {
                let replaces = (3..<command.count).contains { command.argument($0, is: "REPLACE") }
                return submit(
                    RecordUpdate(.replace(value, replaces ? [] : .ifAbsent)), of: command[2],
                    destination)
            }
            let isSame = compareBytes(command[1], command[2]) == 0
            if isSame { return endExchange { id == .renamenx ? $0.integer(0) : $0.ok() } }
            if id == .renamenx, found[1].sequencer != .zero { return confirmBothExist(command) }
            change(
                [(command[2], .replace(value)), (command[1], .value(ValueUpdate(.remove)))],
                unlessNew: [
                    (command[1], found[0].sequencer), (command[2], found[1].sequencer),
                ], destination)
        }
    }

    /// RENAMENX answers 0 only if both keys exist at one moment, which two separate reads do not show.
    private func confirmBothExist(_ command: ParsedCommand) {
        let destination = Destination(client, exchange!.slot, Self.confirmationPart)
        var plan = TransactionPlan()
        for name in [command[1], command[2]] {
            plan.add(
                .look, flags: .withoutValue, route: router.core.map.route(ofName: name)!, key: name,
                value: Self.nothing, for: destination)
        }
        // Two groups have no common moment.
        if case .apart = plan.obstacle { return endExchange { $0.integer(0) } }
        submit(plan, destination)
    }

    private func confirmationDidEnd(_ answer: OperationAnswer) {
        if answer.error == .staleEpoch { return startOver() }
        if let error = answer.databaseError { return endExchange(error) }
        do throws(DatabaseError) {
            guard try answer.parts().allSatisfy(\.isFound) else { return startOver() }
            endExchange { $0.integer(0) }
        } catch {
            endExchange(error)
        }
    }

    /// Does all of it if the records of `seen` still have those sequencers.
    private func change(
        _ updates: [(name: UnsafeRawBufferPointer, action: RecordUpdate.Action)],
        unlessNew seen: [(name: UnsafeRawBufferPointer, sequencer: Sequencer)],
        _ destination: Destination
    ) {
        var plan = TransactionPlan()
        let map = router.core.map
        for (name, sequencer) in seen { plan.watch(name, at: map.route(ofName: name)!, sequencer) }
        for (name, action) in updates {
            var update = ByteWriter()
            RecordUpdate(action).encode(into: &update)
            update.bytes.withUnsafeBytes {
                plan.add(
                    .updateName, route: map.route(ofName: name)!, key: name, value: $0,
                    for: destination)
            }
        }
        submit(plan, destination)
    }

    private func exchangeDidEnd(_ answer: OperationAnswer) {
        let id = exchange!.id
        if answer.error == .staleEpoch || answer.error == .conditionFailed { return startOver() }
        if let error = error(of: id, answer) { return endExchange(error) }
        do throws(DatabaseError) {
            if id == .copy {
                let isMet = try answer.updateAnswer().answer.isMet
                return endExchange { $0.integer(isMet ? 1 : 0) }
            }
            for part in try answer.parts() {
                if let error = error(of: id, part) { return endExchange(error) }
            }
            endExchange { id == .rename ? $0.ok() : $0.integer(1) }
        } catch {
            endExchange(error)
        }
    }

    private func endExchange(_ error: DatabaseError) { endExchange(error) { $0.error(error) } }

    private func endExchange(
        _ error: DatabaseError? = nil, _ body: (inout RESPWriter) -> Void
    ) {
        let slot = exchange!.slot
        exchange = nil
        count(.put, error?.code, slot: slot)
        finish(slot, body)
    }
}
