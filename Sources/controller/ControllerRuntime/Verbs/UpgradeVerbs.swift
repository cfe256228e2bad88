import AdminAPI
import ClusterReports
import ControllerCore
import KVBase

/// Handles the verbs that show, finalize or unblock a format upgrade.
struct UpgradeVerbs {
    let context: AdminContext
    let upgrades: UpgradeCoordinator
    let sessions: SessionTable

    func showUpgrade(_ call: APICall<API.UpgradeStatus>) throws(DatabaseError) {
        call.succeed(try context.views().upgrade(activeController: context.core.name))
    }

    func finishUpgrade(_ call: APICall<API.FinishUpgrade>) throws(DatabaseError) {
        context.submit(.finishUpgrade(without: call.request.without ?? []), call)
    }

    func removeRouter(_ call: APICall<API.RemoveRouter>) throws(DatabaseError) {
        context.core.observeRouters(in: sessions)
        let name = call.request.name
        // Otherwise the removed router would hold back an upgrade, and stay a scrape target until the upgrade is
        // finalized.
        if try context.views().controller.routers.all.contains(where: { $0.identity.name == name })
        {
            upgrades.forget(router: name)
        }
        context.submit(.removeRouter(name), call)
    }
}
