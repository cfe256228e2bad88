// The verbs that show what the cluster is made of, and those about tables.

import ClusterReports
import ControllerCore
import EventLoop
import HealthCore
import KVBase
import QuorumCore
import ShardCore
import WireProtocol

extension ControllerServer {
    func showStatus(_ call: APICall<API.Status>) throws(DatabaseError) {
        let views = try views()
        let (doctor, routers) = (health.report(self, views), routers)
        let findings = doctor.findings.filter(\.severity.affectsStatus)
        var view = StatusView(
            cluster: hex(views.controller.cluster),
            controllers: controllerViews(), revision: views.controller.revision.rawValue,
            mapRevision: views.controller.mapRevision.rawValue, nodes: views.nodes(),
            groups: views.groups(),
            tables: views.controller.tables.elements.count { $0.state == .active },
            routers: routers.map(RouterIdentity.init).sorted().map {
                RouterView(name: $0.name, resp: $0.resp, admin: $0.admin)
            },
            verdict: doctor.statusVerdict,
            isWhole: views.isFullyReplicated,
            findings: findings.map(\.text),
            notices: doctor.findings.filter { !$0.severity.affectsStatus }.map(\.text),
            upgrade: Nullable(views.upgradeNews))
        (view.health, view.summary) = (doctor.state.name, doctor.summary)
        view.routerMembers = views.routerMembers()
        call.succeed(view)
    }

    func examine(_ call: APICall<API.Doctor>) throws(DatabaseError) {
        let subject = call.request.subject
        let limit = call.request.limit ?? Int.max
        guard limit > 0 else { throw DatabaseError(.invalidRequest, "limit must be at least 1") }
        let views = try views()
        let report = health.report(self, views)
        let matching = report.findings.filter { finding in
            subject == nil || finding.subjects.contains { $0.name == subject }
        }
        var counts: [String: Int] = [:]
        let listed = matching.filter { finding in
            counts[finding.code.rawValue, default: 0] += 1
            return counts[finding.code.rawValue, default: 0] <= limit
        }
        let findings = listed.map { finding in
            DoctorView.Finding(
                code: finding.code.rawValue, severity: finding.severity.name, text: finding.text,
                advice: finding.advice, runbook: finding.code.runbook,
                subjects: finding.subjects.map {
                    SubjectView(kind: $0.kind.rawValue, name: $0.name)
                }, since: finding.since, causedBy: finding.causedBy?.rawValue)
        }
        var view = DoctorView(
            verdict: report.doctorVerdict, isWhole: views.isFullyReplicated, findings: findings)
        (view.health, view.since, view.summary) = (report.state.name, report.since, report.summary)
        view.hasDataBackup = controller?.hasDataBackup
        if call.request.limit != nil { view.omitted = matching.count - listed.count }
        call.succeed(view)
    }

    func showOverview(_ call: APICall<API.Overview>) throws(DatabaseError) {
        let overview = ClusterOverview(
            views: try views(), telemetry: telemetry, controllers: controllerViews(),
            metadataBackup: backup.map { MetadataBackupState($0.service, now: loop.now) },
            dataBackup: dataBackup?.summary, findings: health.latestFindings)
        call.succeed(overview.view)
    }

    func removeRouter(_ call: APICall<API.RemoveRouter>) throws(DatabaseError) {
        observeRouters()
        let name = call.request.name
        // Otherwise it would hold back an upgrade, and stay a scrape target until that is finalized.
        if try views().controller.routers.all.contains(where: { $0.identity.name == name }) {
            levels.forget(router: name)
        }
        submit(.removeRouter(name), call)
    }

    func listNodes(_ call: APICall<API.ListNodes>) throws(DatabaseError) {
        call.succeed(NodesView(nodes: try views().nodes()))
    }

    func listLinks(_ call: APICall<API.ListLinks>) throws(DatabaseError) {
        call.succeed(try views().links(of: call.request.node))
    }

    func listGroups(_ call: APICall<API.ListGroups>) throws(DatabaseError) {
        let views = try views()
        var table: Table?
        if let name = call.request.table { table = try find(name, views.controller) }
        call.succeed(GroupsView(groups: try views.groups(on: call.request.node, of: table)))
    }

    func listShards(_ call: APICall<API.ListShards>) throws(DatabaseError) {
        let views = try views()
        var table: Table?
        if let name = call.request.table { table = try find(name, views.controller) }
        call.succeed(try views.list(call.request, of: table))
    }

    func showLoad(_ call: APICall<API.Top>) throws(DatabaseError) {
        call.succeed(try views().top(limit: max(1, min(call.request.limit ?? 10, 1_000))))
    }

    // MARK: Tables

    func listTables(_ call: APICall<API.ListTables>) throws(DatabaseError) {
        let views = try views()
        if let name = call.request.name { _ = try find(name, views.controller) }
        call.succeed(try views.list(call.request))
    }

    func describeTable(_ call: APICall<API.DescribeTable>) throws(DatabaseError) {
        let views = try views()
        let table = try find(call.request.name, views.controller)
        guard var view = views.tables().first(where: { $0.id == table.id.rawValue }) else {
            throw DatabaseError(.tableNotFound, "there is no table named \(table.name)")
        }
        view.shards = .list(views.shards(of: table))
        view.colocation?.tables = views.controller.tables.colocated.members(with: table.id).prefix(
            100
        ).map(\.name)
        call.succeed(view)
    }

    func createTable(_ call: APICall<API.CreateTable>) throws(DatabaseError) {
        let name = call.request.name
        submit(
            try creation(name, call.request),
            for: .tool(call.caller.id, token: call.token, table: name), of: call.caller)
    }

    func dropTable(_ call: APICall<API.DropTable>) throws(DatabaseError) {
        submit(
            .drop(name: call.request.name),
            for: .tool(call.caller.id, token: call.token, table: nil), of: call.caller)
    }

    /// The answer of `table.create` and `table.drop`.
    func adminAnswer(
        _ error: DatabaseError?, table: String?, _ token: UInt32, of caller: any AdminCaller
    ) {
        if let error { return caller.adminFailure(token, error) }
        guard let table else { return caller.adminSuccess(token, NothingView()) }
        guard let controller,
            let view = views(of: controller).tables()
                .first(where: { $0.name == table && $0.state != "dropping" })
        else {
            return caller.adminFailure(
                token,
                DatabaseError(.tableNotFound, "table \(table) was dropped during the request")
            )
        }
        caller.adminSuccess(token, CreatedView(table: view))
    }

    func find(_ name: String, _ controller: Controller) throws(DatabaseError) -> Table {
        let named = controller.tables.elements.filter { $0.name == name }
        guard let table = named.first(where: { $0.state != .dropping }) ?? named.first else {
            throw DatabaseError(.tableNotFound, "there is no table named \(name)")
        }
        return table
    }

    private func creation(
        _ name: String, _ arguments: API.CreateTable
    ) throws(DatabaseError) -> TableRequest {
        let partitioning: Partitioning
        switch (arguments.partitioning ?? "RANGE").uppercased() {
        case "RANGE": partitioning = .range
        case let kind where kind == "HASH" || kind == "SLOT":
            let count = arguments.virtualRanges ?? Int(Partitioning.virtualRangesDefault)
            guard let ranges = UInt16(exactly: count) else {
                throw DatabaseError(
                    .invalidRequest, "virtualRanges must be from 2 to 4096, not \(count)")
            }
            partitioning = .hash(virtualRanges: ranges, by: kind == "SLOT" ? .slot : .key)
        case let other:
            throw DatabaseError(.invalidRequest, "partitioning must be RANGE or HASH, not \(other)")
        }
        let engine: EngineKind
        switch (arguments.engine ?? "LSM").uppercased() {
        case "LSM": engine = .lsm
        case "BTREE": engine = .btree
        case let other:
            throw DatabaseError(.invalidRequest, "engine must be LSM or BTREE, not \(other)")
        }
        var replicas: UInt8?
        if let wanted = arguments.replicas {
            guard 1...5 ~= wanted else {
                throw DatabaseError(.invalidRequest, "replicas must be from 1 to 5, not \(wanted)")
            }
            replicas = UInt8(wanted)
        }
        let acksName = arguments.acks ?? WriteAcks.majority.description
        guard let acks = WriteAcks(name: acksName) else {
            throw DatabaseError(
                .invalidRequest, "acks must be leader, majority or all, not \(acksName)")
        }
        var splits: [Bytes] = []
        for text in arguments.splits ?? [] {
            guard let key = KeyText.key(text) else {
                throw DatabaseError(
                    .invalidRequest, "split \(text): a backslash must be followed by xNN")
            }
            splits.append(key)
        }
        return .create(
            name: name, partitioning: partitioning, engine: engine, replicas: replicas,
            splitPoints: splits, ifMissing: arguments.ifMissing ?? false, acks: acks,
            quorum: try quorum(arguments))
    }

    /// The options of a quorum table; nil for other tables.
    private func quorum(
        _ arguments: API.CreateTable
    ) throws(DatabaseError) -> QuorumTableOptions? {
        switch arguments.consistency ?? "leader" {
        case "leader": return nil
        case "quorum": break
        case let other:
            throw DatabaseError(
                .invalidRequest, "consistency must be leader or quorum, not \(other)")
        }
        let conflicts: Conflicts
        switch arguments.conflicts ?? "last" {
        case "last": conflicts = .last
        case "keep": conflicts = .keep
        case let other:
            throw DatabaseError(.invalidRequest, "conflicts must be last or keep, not \(other)")
        }
        return QuorumTableOptions(
            writes: arguments.write, reads: arguments.read, conflicts: conflicts,
            isSloppy: arguments.sloppy ?? false, isWeak: arguments.weak ?? false)
    }
}
