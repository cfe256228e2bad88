// The verbs of the admin protocol, one row each. Who may use them, which requests are in the audit log, and
// what becomes of a dry run, follows from the rows.

import KVBase
import SecurityCore

struct AdminVerb {
    enum Effect {
        /// Asks, or prepares what counts for nothing by itself: not in the audit log.
        case reads
        /// In the audit log. A dry run is refused.
        case changes
        /// The same, but a dry run answers what would be done, and changes nothing.
        case plans
    }

    typealias Handler = (ControllerServer) -> (AdminCall) throws(DatabaseError) -> Void

    let name: String
    /// Who may use it; who has a higher one may too.
    let role: OperatorRole
    let effect: Effect
    /// Every controller answers for itself; else only the one that acts.
    let isForAll: Bool
    let serve: Handler

    private init(
        _ name: String, _ role: OperatorRole, _ effect: Effect, isForAll: Bool = false,
        _ serve: @escaping Handler
    ) {
        self.name = name
        self.role = role
        self.effect = effect
        self.isForAll = isForAll
        self.serve = serve
    }

    /// In the order in which a refusal names them.
    static var all: [AdminVerb] {
        [
            AdminVerb("status", .viewer, .reads, ControllerServer.showStatus),
            AdminVerb("nodes", .viewer, .reads, ControllerServer.listNodes),
            AdminVerb("groups", .viewer, .reads, ControllerServer.listGroups),
            AdminVerb("shards", .viewer, .reads, ControllerServer.listShards),
            AdminVerb("tables", .viewer, .reads, ControllerServer.listTables),
            AdminVerb("table.describe", .viewer, .reads, ControllerServer.describeTable),
            AdminVerb("table.create", .operator, .changes, ControllerServer.createTable),
            AdminVerb("table.drop", .admin, .changes, ControllerServer.dropTable),

            AdminVerb("replace", .operator, .plans, ControllerServer.startPlanned),
            AdminVerb("replica.add", .operator, .plans, ControllerServer.startPlanned),
            AdminVerb("group.revive", .admin, .plans, ControllerServer.startPlanned),
            AdminVerb("group.release", .admin, .changes, ControllerServer.releaseStranded),
            AdminVerb("drain", .operator, .plans, ControllerServer.startPlanned),
            AdminVerb("transfer", .operator, .plans, ControllerServer.startPlanned),
            AdminVerb("rebalance", .operator, .plans, ControllerServer.startPlanned),
            AdminVerb("split", .operator, .plans, ControllerServer.startPlanned),
            AdminVerb("move", .operator, .plans, ControllerServer.startPlanned),
            AdminVerb("merge", .operator, .plans, ControllerServer.startPlanned),
            AdminVerb("drain.end", .operator, .changes, ControllerServer.endDrain),
            AdminVerb("apply", .operator, .changes, ControllerServer.applyPlan),
            AdminVerb("ops.list", .viewer, .reads, ControllerServer.listOperations),
            AdminVerb("ops.show", .viewer, .reads, ControllerServer.showOperation),
            AdminVerb("ops.cancel", .operator, .changes, ControllerServer.cancelOperation),
            AdminVerb("ops.pause", .operator, .changes, ControllerServer.pauseOperation),
            AdminVerb("ops.resume", .operator, .changes, ControllerServer.resumeOperation),
            AdminVerb("ops.reverse", .operator, .changes, ControllerServer.reverseOperation),
            AdminVerb("ops.apply", .operator, .plans, ControllerServer.applyProposal),
            AdminVerb("why", .viewer, .reads, ControllerServer.listDecisions),
            AdminVerb("story", .viewer, .reads, ControllerServer.tellStory),
            AdminVerb("story.compare", .viewer, .reads, ControllerServer.compareWithThen),
            AdminVerb("runbook", .viewer, .reads, ControllerServer.openRunbook),
            AdminVerb("doctor", .viewer, .reads, ControllerServer.examine),
            AdminVerb("top", .viewer, .reads, ControllerServer.showLoad),
            AdminVerb("whatif", .viewer, .reads, ControllerServer.copyCluster),
            AdminVerb("heat", .viewer, .reads, ControllerServer.showHeat),
            // Of the console: kvctl asks the daemons itself.
            AdminVerb("who", .viewer, .reads, ControllerServer.showWho),
            AdminVerb("slow", .viewer, .reads, ControllerServer.showSlow),
            AdminVerb("forecast", .viewer, .reads, ControllerServer.forecast),

            AdminVerb("config.list", .viewer, .reads, ControllerServer.listSettings),
            AdminVerb("config.set", .operator, .changes, ControllerServer.changeSetting),
            AdminVerb("quota.list", .viewer, .reads, ControllerServer.listQuotas),
            AdminVerb("quota.set", .operator, .changes, ControllerServer.setQuota),
            AdminVerb("quota.remove", .operator, .changes, ControllerServer.removeQuota),
            AdminVerb("node.weight", .operator, .changes, ControllerServer.weighNode),
            AdminVerb("node.spare", .operator, .changes, ControllerServer.makeSpare),
            AdminVerb("node.spare.end", .operator, .changes, ControllerServer.endSpare),
            AdminVerb("node.maintenance", .operator, .changes, ControllerServer.beginMaintenance),
            AdminVerb("node.maintenance.end", .operator, .changes, ControllerServer.endMaintenance),
            AdminVerb("node.probation.end", .operator, .changes, ControllerServer.endProbation),
            AdminVerb("node.remove", .operator, .changes, ControllerServer.removeNode),

            AdminVerb(
                "controller.list", .viewer, .reads, isForAll: true, ControllerServer.listControllers
            ),
            AdminVerb("controller.add", .admin, .changes, ControllerServer.addController),
            AdminVerb("controller.remove", .admin, .changes, ControllerServer.removeController),
            AdminVerb("audit", .viewer, .reads, ControllerServer.showAudit),
            AdminVerb("audit.verify", .viewer, .reads, ControllerServer.verifyAudit),

            AdminVerb("backup.status", .viewer, .reads, ControllerServer.showBackup),
            AdminVerb("backup.now", .operator, .changes, ControllerServer.startBackupNow),
            AdminVerb("backup.list", .viewer, .reads, ControllerServer.listBackup),
            AdminVerb("backup.show", .viewer, .reads, ControllerServer.showBackedUpState),
            AdminVerb("backup.verify", .operator, .changes, ControllerServer.startVerification),
            AdminVerb("backup.verified", .viewer, .reads, ControllerServer.showVerification),
            AdminVerb("backup.job", .viewer, .reads, ControllerServer.showBackupJob),

            AdminVerb("data-backup.status", .viewer, .reads, ControllerServer.showDataBackup),
            AdminVerb("data-backup.now", .operator, .changes, ControllerServer.startDataBackup),
            AdminVerb("data-backup.list", .viewer, .reads, ControllerServer.listDataBackup),
            AdminVerb(
                "data-backup.verify", .operator, .changes, ControllerServer.startDataVerification),
            AdminVerb(
                "data-backup.verified", .viewer, .reads, ControllerServer.showDataVerification),
            AdminVerb("data-backup.drill", .operator, .changes, ControllerServer.startDrill),
            AdminVerb("data-backup.keep", .operator, .changes, ControllerServer.keepMoment),
            AdminVerb("data-backup.job", .viewer, .reads, ControllerServer.showDataJob),
            AdminVerb("table.restore.plan", .viewer, .reads, ControllerServer.planRestore),
            AdminVerb("cluster.restore.plan", .viewer, .reads, ControllerServer.planClusterRestore),
            AdminVerb("table.restore", .operator, .changes, ControllerServer.restoreTable),

            AdminVerb("upgrade.status", .viewer, .reads, ControllerServer.showUpgrade),
            AdminVerb("upgrade.finish", .operator, .changes, ControllerServer.finishUpgrade),

            AdminVerb("security.status", .viewer, .reads, ControllerServer.showSecurity),
            AdminVerb("security.accept", .admin, .changes, ControllerServer.acceptProof),
            AdminVerb("security.require", .admin, .plans, ControllerServer.requireProof),
            AdminVerb("security.open", .admin, .changes, ControllerServer.openConnections),
            AdminVerb("certs.list", .viewer, .reads, ControllerServer.listCertificates),
            AdminVerb("certs.revoke", .admin, .changes, ControllerServer.revokeCertificates),
            AdminVerb("certs.rotate", .admin, .changes, ControllerServer.rotateAuthority),
            AdminVerb("certs.rotate.end", .admin, .changes, ControllerServer.endRotation),
            AdminVerb("token.create", .admin, .changes, ControllerServer.createToken),
            AdminVerb("token.end", .admin, .changes, ControllerServer.endToken),
            AdminVerb("user.list", .viewer, .reads, ControllerServer.listUsers),
            AdminVerb("user.change", .admin, .changes, ControllerServer.changeUser),
            AdminVerb("user.remove", .admin, .changes, ControllerServer.removeUser),

            // The last five are of controllers among themselves, and of tools that want to know
            // what one knows.
            AdminVerb("metadata.migrate", .admin, .plans, ControllerServer.migrate),
            AdminVerb("metadata.home", .viewer, .reads, isForAll: true, ControllerServer.showHome),
            AdminVerb("metadata.check", .admin, .reads, isForAll: true, ControllerServer.checkMove),
            AdminVerb(
                "metadata.prepare", .admin, .reads, isForAll: true, ControllerServer.prepareMove),
            AdminVerb("security.keep", .admin, .reads, isForAll: true, ControllerServer.keepSeal),
            AdminVerb("heat.copy", .viewer, .reads, isForAll: true, ControllerServer.copyHeat),
        ]
    }
}

/// A request of an operator, as its handler gets it.
struct AdminCall {
    let verb: String
    let arguments: AdminRequest.Arguments
    /// As it came: a plan stands in it whole.
    let body: Bytes
    let token: UInt32
    let caller: any AdminCaller

    var isDry: Bool { arguments.dryRun == true }

    func succeed(_ result: some Encodable) { caller.adminSuccess(token, result) }
    func fail(_ error: DatabaseError) { caller.adminFailure(token, error) }

    /// Whether something happened in the time that is asked for. Milliseconds since 1970.
    func isAsked(_ at: UInt64) -> Bool {
        at >= arguments.since ?? 0 && at < arguments.until ?? .max
    }

    /// At most so many entries of what there are many of.
    func limit(unlessTold normal: Int, max: Int) -> Int {
        Swift.max(1, min(arguments.limit ?? normal, max))
    }

    /// The same of what has happened: the last 50, or all since a time that is named.
    func limit(max: Int) -> Int { limit(unlessTold: arguments.since == nil ? 50 : max, max: max) }
}

/// The value of the argument `name`, which a verb cannot do without.
func required<Value>(_ value: Value?, _ name: String) throws(DatabaseError) -> Value {
    guard let value else {
        throw DatabaseError(.invalidRequest, "the argument \(name) is missing")
    }
    return value
}
