import Foundation
import Testing
import WireProtocol

/// `docs/internals/permissions.md` must match the permissions that connections enforce.
@Suite struct SecurityPageTests {
    private static let roles: [(name: String, role: Hello.Role)] = [
        ("node", .node), ("router", .router), ("controller", .controller),
        ("kvctl", .operatorTool), ("joiner", .joiner),
    ]
    /// What everybody may send to everybody, and the page says above its table.
    private static let common: Set<FrameKind> = [
        .hello, .goodbye, .ping, .pong, .secure, .renewed,
    ]

    /// By `FROM TO`.
    private func told() throws -> [String: Set<String>] {
        let root = URL(filePath: #filePath).deletingLastPathComponent()
            .deletingLastPathComponent().deletingLastPathComponent().deletingLastPathComponent()
        let page = try String(
            contentsOf: root.appending(path: "docs/internals/permissions.md"), encoding: .utf8)
        var rows: [String: Set<String>] = [:]
        for row in page.matches(of: /(?m)^\| (\w+) \| (\w+) \| (`\w+`(?:, `\w+`)*) \|$/) {
            rows["\(row.1) \(row.2)"] = Set(row.3.matches(of: /\w+/).map { String($0.0) })
        }
        return rows
    }

    @Test func framesAreThoseOfTheTable() throws {
        let rows = try told()
        let kinds = (UInt8.min...UInt8.max).compactMap(FrameKind.init)
            .filter { !Self.common.contains($0) }
        #expect(kinds.count > 30)
        for (sender, from) in Self.roles {
            for (receiver, to) in Self.roles {
                let allowed = kinds.filter { FramePermissions.allow($0, from: from, to: to) }
                #expect(
                    rows["\(sender) \(receiver)"] ?? [] == Set(allowed.map { "\($0)" }),
                    "from \(sender) to \(receiver)")
            }
        }
    }
}
