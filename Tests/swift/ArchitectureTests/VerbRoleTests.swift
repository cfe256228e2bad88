import Testing

/// `docs/reference/security.md` shows which role each verb of the controllers wants.
@Suite struct VerbRoleTests {
    /// The files that declare calls or register their handlers.
    private func declarations() throws -> String {
        let folders = ["controller/AdminAPI/Calls", "controller/ControllerRuntime/Verbs"]
        let paths =
            folders.flatMap { Repository.swiftFiles(below: "Sources/" + $0) } + [
                "Sources/controller/ControllerRuntime/Console/ForecastChild.swift"
            ]
        return try paths.map { try Repository.read($0) }.joined()
    }

    @Test func everyRequestTypeHasAHandler() throws {
        let source = try declarations()
        let declared = source.matches(of: /struct (\w+): (?:API|Plannable)Request/).map(\.1)
            .sorted()
        let handled = source.matches(of: /AdminVerb\(\s*API\.(\w+)\.self/).map(\.1).sorted()
        #expect(!declared.isEmpty)
        #expect(declared == handled)
    }

    @Test func everyVerbStandsInTheRowOfItsRole() throws {
        let source = try declarations()
        var wanted: [String: Set<String>] = [:]
        for verb in source.matches(of: /Endpoint\(\s*"([a-z.-]+)",\s*\.(\w+)/) {
            wanted[String(verb.2), default: []].insert(String(verb.1))
        }
        #expect(wanted.keys.sorted() == ["admin", "operator", "viewer"])
        let page = try Repository.read("docs/reference/security.md")
        for (role, verbs) in wanted {
            let row = page.split(separator: "\n").first { $0.hasPrefix("| \(role) | `") } ?? ""
            let told = Set(row.matches(of: /`([a-z.-]+)`/).map { String($0.1) })
            #expect(told == verbs, "\(role)")
        }
    }
}
