// The fallback page of nodes and controllers that cannot send a browser to the console.

import AdminHTTP
import KVBase

extension DaemonContext {
    /// Returns the response for a browser when the web console cannot be reached: `page` if the request may see
    /// `/debug`, and otherwise a page that reveals no more than `/readyz`. Only the active controller can check a
    /// password, so browsers get the reduced page whenever authentication is required.
    public func fallbackPage(_ request: AdminRequest, _ page: () -> PlainPage) -> AdminResponse {
        guard refusal(of: request, showing: "/debug") != nil else { return page().response }
        var page = PlainPage("The console cannot be reached from here")
        page.paragraph(
            "The active controller serves the console and checks passwords. This daemon shows its status only to authenticated callers."
        )
        if refusal(of: request, showing: "/readyz") == nil {
            let reasons = health.reasonsNotReady()
            if reasons.isEmpty { page.paragraph("It is ready.") }
            for reason in reasons { page.paragraph(.bad("It is not ready: "), .text(reason)) }
        }
        page.addAdvice(node: nil, controllers: [], runbooks: nil)
        return page.response
    }
}

extension PlainPage {
    /// Adds advice for when no controller is active. `node` and `controllers` are known RPC
    /// addresses, and `runbooks` is where a controller serves the runbooks.
    public mutating func addAdvice(node: String?, controllers: [String], runbooks: String?) {
        let runbook = "KVControllerNotServing"
        let cluster =
            "--controllers "
            + (controllers.isEmpty ? "HOST:PORT" : Shell.quote(controllers.joined(separator: ",")))
        heading("What to do")
        paragraph(
            "If no controller is active, restore a majority of the controllers, or their etcd: the runbook ",
            .link(runbook, to: runbooks.map { "\($0)\(runbook).md" }),
            " has the steps. Until then nodes serve their data and replace leaders by themselves; nothing is created, moved or repaired."
        )
        paragraph(
            "All nodes and groups: ",
            .code("kvctl status --nodes \(Shell.quote(node ?? "HOST:PORT")) \(cluster)"))
        paragraph("The controllers: ", .code("kvctl controller list \(cluster)"))
    }
}
