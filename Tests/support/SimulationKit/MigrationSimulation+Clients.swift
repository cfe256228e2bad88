// Clients and routers of the migration simulation, and what a group's leader does for them.

import KVBase
import NodeCore
import ShardCore
import ValueCore

struct MigrationRequest {
    var operation: Int
    var group: GroupID
    var shard: ShardID
    var epoch: Epoch
    var code: OperationCode
    var flags: OperationFlags
    var expected: Sequencer?
    var key: Bytes
    var value: Bytes
    /// Of a transaction: what its former owners told of its keys so far.
    var told: [MigrationReply] = []

    var bytes: Bytes {
        MigrationSimulation.operation(
            code, shard: shard, epoch: epoch, flags: flags, expected: expected, key: key,
            value: value)
    }
}

/// What the former owner of a shard has of a key.
struct MigrationReply {
    var shard: ShardID
    var epoch: Epoch
    var key: Bytes
    var record: MigrationRecord?
}

struct MigrationResponse {
    var operation: Int
    var error: DatabaseError?
    /// Of the record found or written.
    var version: RecordVersion?
}

struct MigrationClient {
    struct Operation {
        /// Of the present attempt.
        var id: Int
        var code: OperationCode
        var flags: OperationFlags
        var expected: Sequencer?
        var key: Bytes
        var value: Bytes
        /// Versions of the key when the operation began, and reads that had ended.
        var started: Int
        var readsBefore: Int
        var triesLeft = 40
    }

    var operation: Operation?
    /// What it last saw of each key.
    var seen = [Sequencer](repeating: .zero, count: MigrationSimulation.keys.count)
}

extension MigrationSimulation {
    mutating func startOperation(_ client: Int) {
        let key = Self.keys[Int(random.below(UInt64(Self.keys.count)))]
        var operation = MigrationClient.Operation(
            id: 0, code: .get, flags: [], expected: nil, key: key, value: [],
            started: oracle.count(key), readsBefore: oracle.reads)
        switch random.below(16) {
        case 0...6: break
        case 7, 8: operation.code = .put
        case 9:
            operation.code = .put
            operation.flags = .wantsPrevious
        case 10: operation.code = .delete
        case 11, 12:
            operation.code = .put
            let seen = clients[client].seen[MigrationOracle.position(key)]
            operation.expected = random.chance(1, in: 4) ? .zero : seen
        case 13, 14:
            operation.code = .update
            operation.value = newUpdate()
        default: operation.code = .transact
        }
        if operation.code == .put { operation.value = newValue() }
        clients[client].operation = operation
        attempt(client)
    }

    /// A number, which updates can add to.
    private mutating func newValue() -> Bytes {
        nextValue += 1
        return Bytes("\(nextValue)".utf8)
    }

    private mutating func newUpdate() -> Bytes {
        let lifetime = Lifetime.lasting(1 + random.below(3 * delayMax))
        let value = newValue()
        return value.withUnsafeBytes { value in
            let update =
                switch random.below(4) {
                case 0: ValueUpdate(.set(value), lifetime)
                case 1: ValueUpdate(.add(1))
                case 2: ValueUpdate(.keep, lifetime)
                default: ValueUpdate(.keep, .dropped)
                }
            var writer = ByteWriter()
            update.encode(into: &writer)
            return writer.take()
        }
    }

    /// Puts the client's key and changes the next one, if both are in one group and, as a rule, the client's key is
    /// as the client knows it. Nil: they are not.
    private mutating func newTransaction(_ client: Int, _ key: Bytes, _ places: [Shard]) -> Bytes? {
        let other = Self.keys[(MigrationOracle.position(key) + 1) % Self.keys.count]
        let seen = clients[client].seen[MigrationOracle.position(key)]
        let isWatched = random.chance(1, in: 2)
        let (value, update) = (newValue(), newUpdate())
        let place = places.first { $0.range.contains(key) }!
        let second = places.first { $0.range.contains(other) }!
        guard place.group == second.group else { return nil }
        var writer = ByteWriter()
        key.withUnsafeBytes { key in
            let watched = Transaction.Watched(
                shard: place.id, epoch: place.epoch, key: key, sequencer: seen)
            writer.writeTransaction(watched: isWatched ? [watched] : [], operations: 2)
        }
        writer.writeRaw(
            Self.operation(.put, shard: place.id, epoch: place.epoch, key: key, value: value))
        writer.writeRaw(
            Self.operation(
                .update, shard: second.id, epoch: second.epoch, key: other, value: update))
        return writer.take()
    }

    mutating func finishOperation(_ client: Int) {
        clients[client].operation = nil
        heap.push(.client(client), at: now + 1 + random.below(delayMax))
    }

    /// Sends the client's operation by the map of some router.
    private mutating func attempt(_ client: Int) {
        guard var operation = clients[client].operation else { return }
        operation.id = nextOperation
        nextOperation += 1
        let router = Int(random.below(UInt64(Self.routerCount)))
        // One of them hardly ever hears of changes.
        let odds: UInt64 = !isFaulty ? 1 : router == 0 ? 100 : 4
        if random.chance(1, in: odds) { routerMaps[router] = map }
        let place = routerMaps[router].first { $0.range.contains(operation.key) }!
        if operation.code == .transact {
            guard let value = newTransaction(client, operation.key, routerMaps[router]) else {
                return finishOperation(client)
            }
            operation.value = value
        }
        let request = MigrationRequest(
            operation: operation.id, group: place.group, shard: place.id,
            epoch: place.epoch, code: operation.code, flags: operation.flags,
            expected: operation.expected, key: operation.key, value: operation.value)
        send(.request(request))
        clients[client].operation = operation
        heap.push(
            .timeout(client: client, operation: operation.id), at: now + 10 + 30 * delayMax)
    }

    mutating func receive(_ response: MigrationResponse) throws(Violation) {
        guard
            let client = clients.firstIndex(where: { $0.operation?.id == response.operation }),
            let operation = clients[client].operation
        else { return }
        if let error = response.error {
            if error.code == .conditionFailed { return finishOperation(client) }
            return retry(client)
        }
        let version = response.version
        let found = version.map { $0.isTombstone ? .zero : $0.sequencer } ?? .zero
        if operation.code == .get {
            try oracle.read(
                operation.key, found, since: operation.started, operation.readsBefore)
            count { $0.reads += 1 }
        }
        clients[client].seen[MigrationOracle.position(operation.key)] = found
        finishOperation(client)
    }

    private mutating func retry(_ client: Int) {
        clients[client].operation!.triesLeft -= 1
        if clients[client].operation!.triesLeft == 0 { return finishOperation(client) }
        attempt(client)
    }

    // MARK: The leader

    mutating func receive(_ request: MigrationRequest) {
        let group = groupIndex(request.group)
        do throws(DatabaseError) {
            switch request.code {
            case .get: try read(request, group)
            case .transact: try transact(request, group)
            default: try write(request, group)
            }
        } catch {
            send(
                .response(
                    MigrationResponse(
                        operation: request.operation, error: error, version: nil)))
        }
    }

    private mutating func read(
        _ request: MigrationRequest, _ group: Int
    ) throws(DatabaseError) {
        let held = try groups[group].state.owned(request.shard, request.epoch)
        guard held.shard.range.contains(request.key) else {
            throw DatabaseError(.staleEpoch, "the key is not in the shard")
        }
        let own = ownRecord(of: request.key, group)
        if case .importing(.group(let source), _, _) = held.phase, canary != .noDualRead,
            !request.key.withUnsafeBytes({ held.isNewest(own?.version, $0) })
        {
            return send(.keyRequest(request, from: source))
        }
        try respond(request, own, group)
    }

    /// What this group holds, for a read that asks both.
    private func ownRecord(of key: Bytes, _ group: Int) -> MigrationRecord? {
        let record = groups[group].records[key]
        let time = Timestamp(groups[group].state.floor)
        let isOver =
            record?.version.found(at: time) == .zero && record?.version.isTombstone == false
        return canary == .deadlineFirst && isOver ? nil : record
    }

    /// Answers with what is there. What is over by the leader's clock alone has to be over by the log first.
    private mutating func respond(
        _ request: MigrationRequest, _ record: MigrationRecord?, _ group: Int
    ) throws(DatabaseError) {
        var version = record?.version
        let time = ReadTime(group: groups[group].state.time, clock: clock(group))
        let standing = try record?.withStored { record in
            record.map { time.expiry(of: $0.value) }
        }
        switch standing {
        case .ending:
            var update = ByteWriter()
            RecordUpdate(.expire).encode(into: &update)
            let expiry = Self.operation(
                .updateKey, shard: request.shard, epoch: request.epoch, key: request.key,
                value: update.take())
            propose(group, [(expiry, .none)])
            return send(.request(request))
        case .over:
            version = nil
            count { $0.expiries += 1 }
        case .there, nil: break
        }
        send(
            .response(
                MigrationResponse(operation: request.operation, error: nil, version: version)))
    }

    /// The other half of a read came: what the former owner holds counts while the copy runs.
    private mutating func finishRead(_ request: MigrationRequest, _ record: MigrationRecord?) {
        let group = groupIndex(request.group)
        guard let held = try? groups[group].state.owned(request.shard, request.epoch) else {
            return
        }
        count { $0.dualReads += 1 }
        let own = ownRecord(of: request.key, group)
        let isOwn = newer(own?.version, record?.version) == own?.version
        try? respond(request, held.isImporting && !isOwn ? record : own, group)
    }

    /// Once it is known what the former owners have of all its keys, that is logged in front of it.
    private mutating func transact(
        _ request: MigrationRequest, _ group: Int
    ) throws(DatabaseError) {
        let keys = try request.value.withRawBytes { (bytes) throws(DatabaseError) in
            var reader = ByteReader(bytes)
            return try Transaction(from: &reader).operations.map {
                ($0.shard, $0.epoch, Bytes($0.key))
            }
        }
        for (shard, epoch, key) in keys where !request.told.contains(where: { $0.key == key }) {
            let held = try groups[group].state.owned(shard, epoch)
            guard case .importing(.group(let source), _, _) = held.phase, canary != .noImportFirst,
                !key.withUnsafeBytes({
                    held.isNewest(groups[group].records[key]?.version, $0)
                })
            else { continue }
            var question = request
            (question.shard, question.epoch, question.key) = (shard, epoch, key)
            return send(.keyRequest(question, from: source))
        }
        var request = request
        if !request.told.isEmpty || canary == .noImportFirst {
            request.flags.insert(.previousImported)
        }
        var operations: [(Bytes, MigrationWaiter)] = []
        for response in request.told {
            guard let record = response.record else { continue }
            let bytes = Self.importOperation(response.shard, response.epoch, response.key, record)
            operations.append((bytes, .none))
        }
        operations.append((request.bytes, .client(operation: request.operation)))
        propose(group, operations)
        count { $0.transactions += 1 }
    }

    private mutating func write(
        _ request: MigrationRequest, _ group: Int
    ) throws(DatabaseError) {
        let held = try groups[group].state.owned(request.shard, request.epoch)
        guard held.shard.range.contains(request.key) else {
            throw DatabaseError(.staleEpoch, "the key is not in the shard")
        }
        let dependsOnPrevious =
            request.code == .update || request.expected != nil
            || request.flags.contains(.wantsPrevious)
        var request = request
        let present = groups[group].records[request.key]?.version
        // Now and then it logs one without asking: applying must refuse that.
        if case .importing(.group(let source), _, _) = held.phase, dependsOnPrevious,
            !request.key.withUnsafeBytes({ held.isNewest(present, $0) }),
            !(isFaulty && random.chance(1, in: 8))
        {
            guard canary == .noImportFirst else {
                send(.keyRequest(request, from: source))
                return
            }
            request.flags.insert(.previousImported)
        }
        propose(group, [(request.bytes, .client(operation: request.operation))])
    }

    /// The former owner tells what it has of one key, as the source half of a dual read.
    mutating func serveKey(_ request: MigrationRequest, from source: GroupID) {
        let group = groups[groupIndex(source)]
        guard let held = try? group.state.readable(request.shard, request.epoch),
            case .fenced = held.phase
        else { return }
        send(.keyResponse(request, group.records[request.key]))
    }

    /// The former owner's record is here: it is logged in front of a write that depends on it.
    mutating func importFirst(_ request: MigrationRequest, _ record: MigrationRecord?) {
        if request.code == .get { return finishRead(request, record) }
        count { $0.importsFirst += 1 }
        var request = request
        if request.code == .transact {
            request.told.append(
                MigrationReply(
                    shard: request.shard, epoch: request.epoch, key: request.key, record: record))
            return receive(request)
        }
        request.flags.insert(.previousImported)
        var operations: [(Bytes, MigrationWaiter)] = []
        if let record, mustLog(record, for: request) {
            let bytes = Self.importOperation(request.shard, request.epoch, request.key, record)
            operations.append((bytes, .none))
        }
        operations.append((request.bytes, .client(operation: request.operation)))
        propose(groupIndex(request.group), operations)
    }

    private func mustLog(_ record: MigrationRecord, for request: MigrationRequest) -> Bool {
        let group = groups[groupIndex(request.group)]
        guard copying != .logged, let owned = try? group.state.owned(request.shard, request.epoch)
        else { return true }
        let own = group.records[request.key]?.version.sequencer ?? .zero
        if canary == .fetchNotLogged { return own < record.version.sequencer }
        return owned.mustLog(fetched: record.version.sequencer, own: own, of: request.key)
    }

    static func importOperation(
        _ shard: ShardID, _ epoch: Epoch, _ key: Bytes, _ record: MigrationRecord
    ) -> Bytes {
        var writer = ByteWriter()
        key.withUnsafeBytes { key in
            record.body.withUnsafeBytes { body in
                ImportedRecord(
                    shard: shard, epoch: epoch, key: key, sequencer: record.version.sequencer,
                    flags: body[0], value: UnsafeRawBufferPointer(rebasing: body[1...])
                ).encode(for: .none, into: &writer)
            }
        }
        return writer.take()
    }
}
