import AdminHTTP
import Daemon
import KVBase

/// The content of the page that a standby shows when it cannot redirect to the active controller's console. The event
/// loop publishes it, and the admin server's thread reads it.
struct StandbySnapshot: Sendable {
    var name = "This controller"
    /// When this controller last knew of an active controller, which may be itself; nil if it never has.
    var activeKnownAt: Instant?
    /// Why this controller is not active. Nil until the event loop has published a snapshot.
    var reason: String?
    var activeController: ControllerView?
    var controllers: [ControllerView] = []
    var nodes: [ScrapeTarget] = []

    func page(for request: AdminHTTP.AdminRequest) -> PlainPage {
        func link(_ name: String, _ admin: String) -> PlainPage.Piece {
            .link(name, to: request.link(to: ConsolePages.path, at: admin))
        }
        var page: PlainPage
        if let activeController {
            page = PlainPage("\(name) does not know the console's address")
            page.paragraph(
                .text(activeController.name),
                " is active, but has reported no admin address. It needs ",
                .code("listen.admin"), " in its settings.")
        } else {
            page = PlainPage("\(name) knows no active controller")
            page.paragraph("No active controller has been seen \(PlainPage.since(activeKnownAt)).")
            if let reason { page.paragraph(.text(reason + ".")) }
            page.addAdvice(node: nil, controllers: controllers.map(\.rpc), runbooks: "../runbooks/")
        }
        if !controllers.isEmpty { page.heading("Controllers") }
        page.table(
            ["controller", "seen from here"],
            controllers.map { one in
                let problem = one.problem.map { ": " + $0 } ?? ""
                return [
                    link(one.name, one.admin),
                    one.reachable ? .text(one.role + problem) : .bad("does not answer" + problem),
                ]
            })
        guard !nodes.isEmpty else { return page }
        page.heading("Nodes")
        page.paragraph("Each node's page shows its groups and whether they are serving clients.")
        page.table(
            ["node", "zone"], nodes.map { [link($0.name, $0.address), .text($0.zone)] })
        return page
    }
}
