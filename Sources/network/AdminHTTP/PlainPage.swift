import EventLoop
import KVBase

/// Builds a self-contained HTML status page without scripts. All text is escaped, so that no name can inject markup.
public struct PlainPage {
    /// A piece of a sentence, or a cell of a table.
    public enum Piece: ExpressibleByStringInterpolation {
        case text(String)
        /// Text that is highlighted as a problem.
        case bad(String)
        case code(String)
        /// A link, or plain text if the target is nil.
        case link(String, to: String?)

        public init(stringLiteral text: String) { self = .text(text) }

        /// The content as an HTML table cell. The browser may break words in it only if a word is so long that the
        /// table would be wider than a phone screen.
        fileprivate var cell: String {
            switch self {
            case .text(let text), .bad(let text), .code(let text), .link(let text, _):
                let isLong = text.split(separator: " ").contains { $0.count > 16 }
                return (isLong ? "<td class=long>" : "<td>") + markup + "</td>"
            }
        }

        fileprivate var markup: String {
            switch self {
            case .text(let text), .link(let text, nil): escaped(text)
            case .bad(let text): "<strong>\(escaped(text))</strong>"
            case .code(let text): "<code>\(escaped(text))</code>"
            case .link(let text, let location?):
                "<a href=\"\(escaped(location))\">\(escaped(text))</a>"
            }
        }
    }

    /// The seconds after which the browser reloads the page, so that it returns to the web console once the console is
    /// available.
    private static let refreshSeconds = 10
    /// The most rows of a table, which keeps the page small in any cluster.
    private static let rowsMax = 200

    /// The page's style sheet, in the colours of the console.
    private static let style = """
        :root { color-scheme: light dark; font: clamp(15px, .42vw + 9px, 25px)/1.45 system-ui, sans-serif;
          --page: #f4f6f8; --ink: #1a2330; --soft: #586474; --line: #dbe1e8; --accent: #1f56c3; --bad: #b3261e }
        @media (prefers-color-scheme: dark) { :root {
          --page: #0f141a; --ink: #e6ebf1; --soft: #9dabbb; --line: #2d3846; --accent: #82aeff; --bad: #ff8f85 } }
        body { max-width: 52rem; margin: 0 auto; padding: 1rem; background: var(--page); color: var(--ink);
          overflow-wrap: anywhere }
        h1 { font-size: 1.35rem; line-height: 1.25 } h2 { font-size: 1.05rem; margin: 1.6rem 0 .4rem } p { margin: .5rem 0 }
        a { color: var(--accent) } strong { color: var(--bad) } footer { margin-top: 1.6rem; color: var(--soft) }
        code { display: inline-block; font: .92em ui-monospace, monospace; background: var(--line); padding: .1em .3em; border-radius: .2em }
        table { width: 100%; border-collapse: collapse }
        th, td { padding: .3rem .7rem .3rem 0; border-bottom: 1px solid var(--line); text-align: left; vertical-align: top }
        th { color: var(--soft); font-weight: normal; white-space: nowrap } td { overflow-wrap: normal } td.long { overflow-wrap: anywhere }
        """

    private let title: String
    private var body = ""

    public init(_ title: String) { self.title = title }

    public mutating func heading(_ text: String) { body += "<h2>\(escaped(text))</h2>\n" }

    public mutating func paragraph(_ pieces: Piece...) {
        body += "<p>\(pieces.map(\.markup).joined())</p>\n"
    }

    /// Adds a table with the column headings `heads`, unless there are no rows. Rows beyond `rowsMax` are omitted, so
    /// put important rows first.
    public mutating func table(_ heads: [String], _ rows: [[Piece]]) {
        guard !rows.isEmpty else { return }
        body += "<table>\n<tr>\(heads.map { "<th>\(escaped($0))</th>" }.joined())</tr>\n"
        for row in rows.prefix(Self.rowsMax) {
            body += "<tr>\(row.map(\.cell).joined())</tr>\n"
        }
        body += "</table>\n"
        if rows.count > Self.rowsMax { paragraph("And \(rows.count - Self.rowsMax) more.") }
    }

    public var response: AdminResponse {
        // Without `url` a browser whose address has a fragment, as those of the console have, would only scroll.
        let markup = """
            <!doctype html>
            <html lang="en">
            <meta charset="utf-8">
            <meta name="viewport" content="width=device-width, initial-scale=1">
            <meta http-equiv="refresh" content="\(Self.refreshSeconds); url=?">
            <title>\(escaped(title))</title>
            <style>
            \(Self.style)
            </style>
            <main>
            <h1>\(escaped(title))</h1>
            \(body)</main>
            <footer>As of \(Self.time(ago: .zero)). Every \(Self.refreshSeconds) s this page looks for the console again.</footer>
            </html>

            """
        var response = AdminResponse(
            contentType: "text/html; charset=utf-8", body: Bytes(markup.utf8))
        response.fields = [
            (
                name: "Content-Security-Policy",
                value: "default-src 'none'; style-src 'unsafe-inline'; form-action 'none'; "
                    + "base-uri 'none'; frame-ancestors 'none'"
            ),
            (name: "X-Content-Type-Options", value: "nosniff"),
            (name: "Referrer-Policy", value: "no-referrer"),
        ]
        return response
    }

    /// Returns text such as "since 2031-05-04 01:13:06 UTC (4 min ago)". `instant` is on the
    /// monotonic clock, and nil means the start of the process.
    public static func since(_ instant: Instant?) -> String {
        guard let instant else { return "since it started" }
        let age = EventLoop.monotonicNow() - instant
        let seconds = age.count / 1_000_000_000
        let length =
            switch seconds {
            case ..<120: "\(seconds) s"
            case ..<7_200: "\(seconds / 60) min"
            default: "\(seconds / 3_600) h"
            }
        return "since \(time(ago: age)) (\(length) ago)"
    }

    private static func time(ago age: Nanoseconds) -> String {
        let then = Nanoseconds(EventLoop.wallClockNanoseconds()) - age
        let text = Timestamp(milliseconds: then.count / 1_000_000).utc
        return "\(text.prefix(10)) \(text.dropFirst(11).prefix(8)) UTC"
    }
}

/// Escapes HTML's special characters. It examines Unicode scalars, because a `<` followed by a combining mark would not
/// match as a `Character`.
private func escaped(_ text: String) -> String {
    var result = ""
    for scalar in text.unicodeScalars {
        switch scalar {
        case "&", "<", ">", "\"", "'": result += "&#\(scalar.value);"
        default: result.unicodeScalars.append(scalar)
        }
    }
    return result
}

extension AdminRequest {
    /// Returns the URL of `path` at another daemon's admin `address`, or nil if `address` is empty. Unless `isSecure`
    /// is given, that daemon is assumed to use TLS if this request did.
    public func link(to path: String, at address: String, isSecure: Bool? = nil) -> String? {
        address.isEmpty
            ? nil : (isSecure ?? self.isSecure ? "https" : "http") + "://\(address)\(path)"
    }
}

extension AdminResponse {
    /// Redirects the browser to the console.
    public static func console(at location: String) -> AdminResponse {
        var response = AdminResponse.text("the console is at \(location)\n", status: 307)
        response.fields = [(name: "Location", value: location)]
        return response
    }
}
