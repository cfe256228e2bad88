import AdminHTTP
import BuildInfo
import ClusterReports
import Daemon
import FoundationEssentials
import KVBase

/// Serves the installed runbooks, to which alerts link.
enum RunbookPages {
    private static let path = "/runbooks/"

    /// Returns the runbook of a finding or alert code, ignoring case. It reads files, so call it off the event loop.
    static func runbook(_ asked: String) throws(DatabaseError) -> Runbook {
        guard let folder = ShippedFiles.binaries.flatMap(ShippedFiles.runbooks) else {
            throw DatabaseError(
                .refused, "the runbooks are not installed on this controller's machine")
        }
        func text(_ name: String) -> String? {
            FileManager.default.contents(atPath: "\(folder)/\(name).md").map {
                String(decoding: $0, as: UTF8.self)
            }
        }
        let wanted = asked.lowercased() + ".md"
        let file = ((try? FileManager.default.contentsOfDirectory(atPath: folder)) ?? []).first {
            ($0.hasPrefix("RK") || $0.hasPrefix("KV")) && $0.lowercased() == wanted
        }
        guard let code = file.map({ String($0.dropLast(3)) }), let page = text(code) else {
            throw DatabaseError(
                .refused,
                "there is no such runbook; name a finding, such as RK020, or an alert, such "
                    + "as KVNodeDown")
        }
        return Runbook(code, page: page, index: text("README") ?? "")
    }

    /// Adds the route `/runbooks/`, unless no runbooks are installed.
    static func add(to daemon: DaemonContext) {
        guard let folder = ShippedFiles.binaries.flatMap(ShippedFiles.runbooks) else { return }
        let files = (try? FileManager.default.contentsOfDirectory(atPath: folder)) ?? []
        let names = files.filter { $0.hasSuffix(".md") }.sorted()
        daemon.addPage(path) { _ in
            .text(names.map { Self.path + $0 + "\n" }.joined())
        }
        for name in names {
            daemon.addPage(path + name) { _ in
                // The file is read for each request, because the package may have been upgraded.
                guard let text = FileManager.default.contents(atPath: "\(folder)/\(name)") else {
                    return .text("not found\n", status: 404)
                }
                // Browsers display plain text, but would download Markdown.
                return AdminResponse(contentType: "text/plain; charset=utf-8", body: Bytes(text))
            }
        }
    }
}
