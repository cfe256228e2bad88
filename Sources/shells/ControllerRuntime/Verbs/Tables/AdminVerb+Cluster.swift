// The handlers of calls about nodes, tables, operations and settings.

import AdminAPI
import SecurityCore

extension AdminVerb {
    static var cluster: [AdminVerb] {
        [
            AdminVerb(API.Status.self, ControllerServer.showStatus),
            AdminVerb(API.Overview.self, ControllerServer.showOverview),
            AdminVerb(API.ListNodes.self, ControllerServer.listNodes),
            AdminVerb(API.CheckDecommission.self, ControllerServer.checkDecommission),
            AdminVerb(API.ListGroups.self, ControllerServer.listGroups),
            AdminVerb(API.ListShards.self, ControllerServer.listShards),
            AdminVerb(API.ListTables.self, ControllerServer.listTables),
            AdminVerb(API.DescribeTable.self, ControllerServer.describeTable),
            AdminVerb(API.CreateTable.self, ControllerServer.createTable),
            AdminVerb(API.SwapTables.self, ControllerServer.startPlanned),
            AdminVerb(API.ColocateTables.self, ControllerServer.colocateTables),
            AdminVerb(API.ReleaseTables.self, ControllerServer.releaseTables),
            AdminVerb(API.SetTable.self, ControllerServer.setTable),
            AdminVerb(API.DropTable.self, ControllerServer.dropTable),
            AdminVerb(API.Replace.self, ControllerServer.startPlanned),
            AdminVerb(API.AddReplica.self, ControllerServer.startPlanned),
            AdminVerb(API.RecoverGroup.self, ControllerServer.startPlanned),
            AdminVerb(API.ReleaseGroup.self, ControllerServer.releaseStranded),
            AdminVerb(API.Drain.self, ControllerServer.startPlanned),
            AdminVerb(API.TransferLeader.self, ControllerServer.startPlanned),
            AdminVerb(API.Rebalance.self, ControllerServer.startPlanned),
            AdminVerb(API.Split.self, ControllerServer.startPlanned),
            AdminVerb(API.Move.self, ControllerServer.startPlanned),
            AdminVerb(API.Merge.self, ControllerServer.startPlanned),
            AdminVerb(API.EndDrain.self, ControllerServer.endDrain),
            AdminVerb(API.ApplyPlan.self, ControllerServer.applyPlan),
            AdminVerb(API.ListOperations.self, ControllerServer.listOperations),
            AdminVerb(API.ShowOperation.self, ControllerServer.showOperation),
            AdminVerb(API.CancelOperation.self, ControllerServer.cancelOperation),
            AdminVerb(API.PauseOperation.self, ControllerServer.pauseOperation),
            AdminVerb(API.ResumeOperation.self, ControllerServer.resumeOperation),
            AdminVerb(API.ReverseOperation.self, ControllerServer.reverseOperation),
            AdminVerb(API.ApplyProposal.self, ControllerServer.applyProposal),
            AdminVerb(API.Doctor.self, ControllerServer.examine),
            AdminVerb(API.Top.self, ControllerServer.showLoad),
            AdminVerb(API.ListSettings.self, ControllerServer.listSettings),
            AdminVerb(API.SetSetting.self, ControllerServer.changeSetting),
            AdminVerb(API.ListQuotas.self, ControllerServer.listQuotas),
            AdminVerb(API.SetQuota.self, ControllerServer.setQuota),
            AdminVerb(API.RemoveQuota.self, ControllerServer.removeQuota),
            AdminVerb(API.SetNodeWeight.self, ControllerServer.weighNode),
            AdminVerb(API.MakeSpare.self, ControllerServer.makeSpare),
            AdminVerb(API.EndSpare.self, ControllerServer.endSpare),
            AdminVerb(API.BeginMaintenance.self, ControllerServer.beginMaintenance),
            AdminVerb(API.EndMaintenance.self, ControllerServer.endMaintenance),
            AdminVerb(API.EndProbation.self, ControllerServer.endProbation),
            AdminVerb(API.RemoveNode.self, ControllerServer.removeNode),
            AdminVerb(API.RemoveRouter.self, ControllerServer.removeRouter),
        ]
    }
}
