// Operations on Redis keys.
//
// A key is a record of its database's table, and so is each table's claim on its name. The record therefore tells the
// key's type, even if the map is stale.

import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore
import ValueCore

struct KeyExecutor: SessionComponent {
    let session: ClientSession

    func get(_ request: GetRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        let (positions, projection) = (request.positions, id.traits.projection!)
        let first = command[positions.lowerBound]
        let route = keyRoute(first)
        if let route, positions.count == 1 {
            return sender.look(at: first, route, projection, try collector.open(command, id))
        }
        // Without a table of names only tables exist, unless the map is stale.
        guard
            route != nil || session.isMapConfirmed || positions.allSatisfy({ isTable(command[$0]) })
        else { return session.confirmMap(command) }
        if try multiKey.execute(command, id) { return }
        let slot = try collector.open(command, id, parts: positions.count).slot
        collector.forEachDistinct(positions, of: command, slot) {
            sender.look(at: $0, projection, $1)
        }
    }

    func scan(_ parse: ArgumentParser<ScanRequest>, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        try command.checkSizes()
        guard session.isMapConfirmed || keyRoute(.noBytes) != nil else {
            return session.confirmMap(command)
        }
        try scans.scan(parse(command), table: nil, id)
    }

    func put(_ request: PutRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        guard keyRoute(command[1]) != nil else { return createNames(command) }
        let count = request.pairs.count / 2
        if count > 1, request.positions.contains(where: { isTable(command[$0]) }) {
            // The table may have been dropped, even by an earlier command of this connection.
            guard replies.ring.isEmpty || session.transaction.isPlanning else {
                return session.postpone(command, .waitingForEarlier)
            }
            guard session.isMapConfirmed else { return session.confirmMap(command) }
            throw .keyIsTable
        }
        if try multiKey.execute(command, id) { return }
        multiKey.updateEachKey(command, id, try collector.open(command, id, parts: count).slot)
    }

    func update(_ request: UpdateRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let key = command[request.arguments.lowerBound]
        if request.skipsTables, isTable(key) { return try collector.replyMissing(command, id) }
        guard let route = keyRoute(key) else { return createNames(command) }
        sender.submit(
            RecordUpdate(.value(request.update)), route, key, try collector.open(command, id))
    }

    // MARK: Deleting

    private static var removal: RecordUpdate { RecordUpdate(.value(ValueUpdate(.remove))) }

    /// Tables are dropped one after the other, while nothing else runs on the connection.
    func delete(_ request: DeleteRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let positions = request.positions
        let tableCount = positions.count { isTable(command[$0]) }
        for position in positions where tableCount > 0 {
            let name = command[position]
            guard let named = clientTable(named: name) else { continue }
            // A user who could delete the hash can delete the table that it became.
            if named.table.isConvertedHash, session.account?.rights.cover(.drop, on: name) == false
            {
                // Tables are dropped by name, and a stale map may not show that another table has it now.
                guard session.isMapConfirmed || replay.slot != nil else {
                    return session.confirmMap(command)
                }
                continue
            }
            guard session.checkPermissions(.drop, on: name) else { return }
        }
        let route = keyRoute(command[1])
        guard route != nil || session.isMapConfirmed || tableCount == positions.count else {
            return session.confirmMap(command)
        }
        let mayBecomeTable =
            session.database.hasTables
            && positions.contains { router.core.map.isAppearing(named: command[$0]) }
        // It was no table when the command was queued, and later commands may rely on its deletion.
        if session.transaction.isPlanning, mayBecomeTable || tableCount > 0 {
            return session.endTransaction(ClientSession.keepsTables)
        }
        if tableCount > 0 {
            guard replies.ring.isEmpty || replay.slot != nil else {
                return session.postpone(command, .waitingForEarlier)
            }
            if let late = session.lateForControllers { throw late }
            replay.runAlone()
        } else if positions.count == 1, !session.transaction.isPlanning, let route {
            // It may be replayed, and later commands must not overtake it.
            if mayBecomeTable { session.waitForEarlier() }
            return sender.submit(Self.removal, route, command[1], replay.open(command, id))
        } else if try multiKey.execute(command, id) {
            return
        }
        deleteEach(
            positions, of: command, try collector.open(command, id, parts: positions.count).slot)
    }

    private typealias Drops = ArraySlice<
        (name: String, permission: TablePermissions, destination: Destination)
    >

    private func deleteEach(_ positions: Range<Int>, of command: ParsedCommand, _ slot: UInt32) {
        var drops: Drops = []
        var dropped: Set<String> = []
        for (part, position) in positions.enumerated() {
            let destination = Destination(session.client, slot, UInt32(part))
            if !isTable(command[position]) {
                remove(command[position], destination)
            } else if dropped.insert(command.text(position)).inserted {
                let wasHash = clientTable(named: command[position])!.table.isConvertedHash
                drops.append((command.text(position), wasHash ? .write : .drop, destination))
            } else {
                responses.receive(destination, .nothing)
            }
        }
        drop(drops, isReplayed: replay.slot != nil)
    }

    private func remove(_ key: UnsafeRawBufferPointer, _ destination: Destination) {
        guard let route = keyRoute(key) else {
            return responses.receive(destination, .nothing)
        }
        sender.submit(Self.removal, route, key, destination)
    }

    private func drop(_ drops: Drops, isReplayed: Bool) {
        guard let first = drops.first else { return }
        controllerRequests.send(
            .drop(name: first.name), needing: first.permission, for: first.destination
        ) { $0.keys.didDropFirst(of: drops, $1, isReplayed: isReplayed) }
    }

    private func didDropFirst(of drops: Drops, _ error: DatabaseError?, isReplayed: Bool) {
        let (name, _, destination) = drops.first!
        var finished = 1
        if let error, error.code != .tableNotFound {
            let error = session.failure(ofRequest: error)
            // The others would time out too.
            if session.lateForControllers != nil { finished = drops.count }
            for drop in drops.prefix(finished) { responses.receive(drop.destination, error) }
        } else if error == nil {
            responses.receive(destination, .found(.noBytes))
        } else if isReplayed {
            // Later commands may have run since, and reused the key.
            responses.receive(destination, .nothing)
        } else {
            // The map was stale, so the key may have a value by now.
            Bytes(name.utf8).withUnsafeBytes { remove($0, destination) }
        }
        drop(drops.dropFirst(finished), isReplayed: isReplayed)
    }
}
