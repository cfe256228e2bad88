import KVBase
import ShardCore

/// Accepts requests to create and drop tables. Each begins a durable procedure, which survives a change of leader
/// or controller, and which `TableProcedureRunner` carries out.
enum TableCatalog {
    static func handle(
        _ request: RequestID, _ body: TableRequest, of user: String?,
        _ flushes: inout DatabaseFlushes,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard outbox.isActive else { return outbox.respond(request, DatabaseError.notActive) }
        let waiter = TableProcedure.Waiter(
            request: request, deadline: cluster.now + cluster.settings.requestDeadline, user: user)
        switch body {
        case .create: create(waiter, body, &cluster, &outbox)
        case .drop(let name): drop(waiter, name, &cluster, &outbox)
        case .grow(let name): grow(waiter, name, &cluster, &outbox)
        // Every acknowledged table change was published before this response is sent.
        case .confirmMap where cluster.tables.lingering.isEmpty: outbox.respond(request, nil)
        case .confirmMap: followLingering(waiter, body, &cluster, &outbox)
        case .number: issueNumber(request, &cluster, &outbox)
        case .flush(let database):
            guard let id = cluster.tables.id(named: database.tableName), cluster.tables.isActive(id)
            else {
                return outbox.respond(request, nil)
            }
            flushes.begin(
                request, of: id, cluster.shards.elements.filter { $0.table == id },
                now: cluster.now, &outbox)
        }
    }

    static func create(
        _ waiter: TableProcedure.Waiter, _ request: TableRequest, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard
            case .create(
                let name, let partitioning, let engine, let replicas, let splits, let ifMissing,
                let acks, let quorum, let partner) = request
        else { return }
        if let objection = TableRules.objection(
            to: request, splitBytesMax: cluster.settings.splitBytesMax,
            recordBytesMax: cluster.settings.recordBytesMax)
        {
            return outbox.respond(waiter.request, objection)
        }
        if let id = cluster.tables.id(named: name) {
            return ifMissing
                ? join(waiter, id, &cluster, &outbox)
                : refuse(waiter, .tableExists, "a table named \(name) already exists", &outbox)
        }
        guard cluster.tables.lingering.table(named: name) == nil else {
            return followLingering(waiter, request, &cluster, &outbox)
        }
        guard TableBudget(cluster).admitsTable(named: name, of: waiter.user) else {
            return refuse(
                waiter, .tooLarge,
                "a cluster can hold at most \(cluster.settings.tablesMax) tables; drop one first",
                &outbox)
        }
        let inherited = partner.flatMap(cluster.tables.id(named:)).flatMap {
            cluster.tables[$0]?.replicas
        }
        let count = Int(replicas ?? inherited ?? UInt8(cluster.settings.replicasDefault))
        var table = Table(
            id: .none, name: name, partitioning: partitioning, engine: engine,
            replicas: UInt8(count), state: .creating, acks: acks)
        var home: GroupID?
        do throws(DatabaseError) {
            table.quorum = try quorum?.policy(copies: count)
            if let partner {
                home = try ColocationChanges.admit(&table, beside: partner, &cluster, &outbox)
            }
        } catch {
            return outbox.respond(waiter.request, error)
        }
        var newGroups: [GroupRecord] = []
        var eligible =
            home.map { [$0] } ?? ShardAllocator.eligibleGroups(of: GroupKind(table), cluster)
        if eligible.isEmpty {
            let isStarting = cluster.now - cluster.activeSince < cluster.settings.takeOverGrace * 2
            if isStarting, GroupBuilder.awaitsNodes(cluster),
                cluster.tables.parked.count < cluster.settings.requestsWaitingMax
            {
                return cluster.tables.park(waiter, request)
            }
            switch GroupBuilder.planGroups(GroupKind(table), &cluster) {
            case .success(let records):
                newGroups = records
                eligible = records.map(\.group.id)
            case .failure(let error):
                // Nodes may still be on their way to a controller that just started.
                if isStarting, cluster.tables.parked.count < cluster.settings.requestsWaitingMax {
                    cluster.tables.park(waiter, request)
                } else {
                    outbox.respond(waiter.request, error)
                }
                return
            }
        }
        table.id = IDAllocators.take(&cluster.ids.table)
        begin(table, splits: splits, on: eligible, newGroups: newGroups, waiter, &cluster, &outbox)
    }

    /// Responds with a cluster-wide unique number, which is taken from the counter of node IDs and stored first.
    private static func issueNumber(
        _ request: RequestID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let number: NodeID = IDAllocators.take(&cluster.ids.node)
        var transaction = MetadataTransaction()
        transaction.put(cluster.ids)
        outbox.store(transaction, then: .numbered(number, request))
    }

    /// Begins creating a table: places its shards on the `eligible` groups, and stores the records. Responds with an
    /// error if they do not fit. `takesHash` means that the table takes over the fields of the inline hash with its
    /// name.
    private static func begin(
        _ table: Table, splits: [Bytes] = [], on eligible: [GroupID], newGroups: [GroupRecord] = [],
        takesHash: Bool = false, _ waiter: TableProcedure.Waiter, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        var table = table
        table.creator = table.database == nil ? TableBudget(cluster).creator(waiter.user) : 0
        let created: [Shard]
        do throws(DatabaseError) {
            created = try ShardAllocator.newShards(
                of: table, TableRules.ranges(of: table.partitioning, splits: splits), on: eligible,
                &cluster)
        } catch {
            return outbox.respond(waiter.request, error)
        }
        var transaction = MetadataTransaction()
        for record in newGroups { transaction.put(record) }
        transaction.put(table)
        for shard in created { transaction.put(shard) }
        let owners =
            table.quorum == nil
            ? [] : ShardAllocator.firstOwners(of: created, in: newGroups, cluster)
        for owners in owners { transaction.put(owners) }
        transaction.put(cluster.ids)
        cluster.tables.begin(
            TableProcedure(
                table: table, isDrop: false, takesHash: takesHash, phase: .storing,
                pending: created.map { TableProcedure.Pending(shard: $0) }, shards: created,
                newGroups: newGroups, owners: owners, waiters: [waiter]))
        outbox.store(transaction, then: .table(table.id))
    }

    /// Begins converting the inline Redis hash `name` into a table, or refuses the request. The table is created in the
    /// hash's group, so that the fields transfer atomically.
    private static func grow(
        _ waiter: TableProcedure.Waiter, _ name: String, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        if let id = cluster.tables.id(named: name) { return join(waiter, id, &cluster, &outbox) }
        guard TableRules.isValid(name) else {
            return refuse(
                waiter, .refused,
                "the key is not a valid table name, so the hash cannot be converted to a table",
                &outbox)
        }
        guard TableBudget(cluster).admitsConversion(for: waiter.user) else {
            return refuse(
                waiter, .tooLarge,
                "hashes are converted to tables only while there are fewer than "
                    + "\(cluster.settings.tablesMax / 2) tables; drop one first", &outbox)
        }
        guard let id = cluster.tables.id(named: Table.keyspace), cluster.tables.isActive(id),
            let names = cluster.tables[id], let home = NameClaims.homeShard(of: name, cluster)
        else { return refuse(waiter, .tableNotFound, "there is no hash named \(name)", &outbox) }
        var table = names
        table.id = IDAllocators.take(&cluster.ids.table)
        table.name = name
        table.state = .creating
        table.isConvertedHash = true
        begin(table, on: [home.group], takesHash: true, waiter, &cluster, &outbox)
    }

    /// Responds to a create request once the existing table `id` is ready. Refuses it if that table is being restored.
    private static func join(
        _ waiter: TableProcedure.Waiter, _ id: TableID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        if cluster.tables.isHidden(id) {
            refuse(
                waiter, .refused, "a table of this name is being restored; see: kvctl ops list",
                &outbox)
        } else if cluster.tables.procedures[id] == nil {
            outbox.respond(waiter.request, nil)
        } else {
            cluster.tables.update(id) { $0.waiters.append(waiter) }
        }
    }

    static func refuse(
        _ waiter: TableProcedure.Waiter, _ code: ErrorCode, _ message: String,
        _ outbox: inout Outbox
    ) {
        outbox.respond(waiter.request, DatabaseError(code, message))
    }

    private static func drop(
        _ waiter: TableProcedure.Waiter, _ name: String, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard let id = cluster.tables.id(named: name) else {
            let refusal = DatabaseError(.tableNotFound, "there is no table named \(name)")
            guard let leaving = cluster.tables.lingering.table(named: name) else {
                return outbox.respond(waiter.request, refusal)
            }
            // Wait for the earlier drop: clients can still find the table, and would write to it after this response.
            var waiter = waiter
            waiter.refusal = refusal
            return cluster.tables.update(leaving) { $0.dropWaiters.append(waiter) }
        }
        guard let procedure = cluster.tables.procedures[id] else {
            guard let table = cluster.tables[id] else { return }
            if let running = cluster.operations.working(on: id), !running.permitsDrop {
                return outbox.respond(waiter.request, cluster.isWorkedOn("table \(name)", running))
            }
            return beginDrop(
                table, shards: cluster.shards.elements.filter { $0.table == id }, [waiter],
                &cluster, &outbox)
        }
        cluster.tables.update(id) { $0.dropWaiters.append(waiter) }
        if procedure.phase.isSendingCommands { abandon(id, &cluster, &outbox) }
    }

    /// Turns the creation of a table into its drop, because of `reason` or, if that is nil, because a client
    /// dropped it meanwhile.
    static func abandon(
        _ id: TableID, because reason: DatabaseError? = nil, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard let procedure = cluster.tables.procedures[id], !procedure.isDrop else { return }
        var refused = procedure.waiters
        for index in refused.indices {
            refused[index].refusal =
                reason
                ?? DatabaseError(
                    .tableNotFound,
                    "table \(procedure.table.name) was dropped during the request")
        }
        beginDrop(
            procedure.table, shards: procedure.shards, refused + procedure.dropWaiters, &cluster,
            &outbox)
    }

    /// Begins dropping a table by storing it in the state `dropping`. `areChanged` means that the shards differ from
    /// their stored records, and must be stored too.
    static func beginDrop(
        _ table: Table, shards own: [Shard], areChanged: Bool = false,
        _ waiters: [TableProcedure.Waiter], _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        var dropped = table
        dropped.state = .dropping
        var marked = own
        for index in marked.indices { marked[index].state = .dropping }
        // The table's state also stands for its shards, whose records may not fit into one transaction.
        var transaction = MetadataTransaction()
        transaction.put(dropped)
        if areChanged { for shard in marked { transaction.put(shard) } }
        cluster.tables.begin(
            TableProcedure(
                table: dropped, isDrop: true, phase: .storing,
                pending: marked.map { TableProcedure.Pending(shard: $0) }, shards: marked,
                dropWaiters: waiters))
        cluster.tables.lingering.add(dropped, hasServed: cluster.tables[table.id]?.state == .active)
        NameClaims.stopClaiming(table.id, &cluster)
        outbox.store(transaction, then: .table(table.id))
    }

    private static func followLingering(
        _ waiter: TableProcedure.Waiter, _ request: TableRequest, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard cluster.tables.lingering.followerCount < cluster.settings.requestsWaitingMax else {
            return refuse(
                waiter, .overloaded,
                "too many requests are waiting for a table to be dropped; retry later", &outbox)
        }
        cluster.tables.lingering.follow(waiter, request)
    }

    static func retryParked(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        for (waiter, request) in cluster.tables.takeParked() {
            create(waiter, request, &cluster, &outbox)
        }
    }
}
