// The handlers of calls about nodes, tables, operations and settings.

import AdminAPI
import SecurityCore

extension AdminVerb {
    static var cluster: [AdminVerb] {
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
            AdminVerb("doctor", .viewer, .reads, ControllerServer.examine),
            AdminVerb("top", .viewer, .reads, ControllerServer.showLoad),
            AdminVerb("config.list", .viewer, .reads, ControllerServer.listSettings),
            AdminVerb("config.set", .operator, .changes, ControllerServer.changeSetting),
            AdminVerb(API.ListQuotas.self, ControllerServer.listQuotas),
            AdminVerb(API.SetQuota.self, ControllerServer.setQuota),
            AdminVerb(API.RemoveQuota.self, ControllerServer.removeQuota),
            AdminVerb("node.weight", .operator, .changes, ControllerServer.weighNode),
            AdminVerb("node.spare", .operator, .changes, ControllerServer.makeSpare),
            AdminVerb("node.spare.end", .operator, .changes, ControllerServer.endSpare),
            AdminVerb("node.maintenance", .operator, .changes, ControllerServer.beginMaintenance),
            AdminVerb("node.maintenance.end", .operator, .changes, ControllerServer.endMaintenance),
            AdminVerb("node.probation.end", .operator, .changes, ControllerServer.endProbation),
            AdminVerb("node.remove", .operator, .changes, ControllerServer.removeNode),
        ]
    }
}
