import KVBase
import SecurityCore
import Testing

struct CompiledPermissionsTests {
    private func rule(_ pattern: String, _ permissions: TablePermissions) -> AccessRule {
        AccessRule(GlobPattern(Bytes(pattern.utf8)), permissions)
    }

    /// Whatever the rules are, compiled they say what the user's own say.
    @Test func sayWhatTheRulesSay() {
        var random = SeededRandom(seed: 11)
        let pieces = ["a", "b", "*", "?", "[ab]", "\\*", ":"]
        func text(_ pieces: [String]) -> String {
            (0..<random.below(5)).map { _ in pieces[Int(random.below(UInt64(pieces.count)))] }
                .joined()
        }
        var allowed = 0
        for _ in 0..<2_000 {
            let rules = (0..<random.below(4)).map { _ in
                rule(text(pieces), TablePermissions(rawValue: UInt8(1 + random.below(15))))
            }
            let compiled = CompiledPermissions(rules)
            let user = User(name: "u", rules: rules)
            for _ in 0..<20 {
                let name = Bytes(text(["a", "b", ":", "*"]).utf8)
                let wanted = TablePermissions(rawValue: UInt8(1 + random.below(15)))
                let isAllowed = user.permissions(on: name).isSuperset(of: wanted)
                #expect(compiled.cover(wanted, on: name) == isAllowed, "\(rules) \(name)")
                if isAllowed {
                    allowed += 1
                    let beginning = compiled.commonBeginning(of: wanted)
                    #expect(beginning.map { name.starts(with: $0) } == true, "\(rules) \(name)")
                }
            }
        }
        #expect(allowed > 1_000)
    }

    @Test func knowWhatHoldsForEveryName() {
        #expect(
            CompiledPermissions([rule("*", .read), rule("*", .write)]).everywhere == [
                .read, .write,
            ])
        #expect(CompiledPermissions([rule("a*", .all)]).everywhere == [])
    }

    @Test func knowWhereNamesBegin() {
        let permissions = CompiledPermissions([
            rule("app:1:*", .read), rule("app:2", .all), rule("x*", .drop),
        ])
        #expect(permissions.commonBeginning(of: .read) == Bytes("app:".utf8))
        #expect(permissions.commonBeginning(of: .drop) == [])
        #expect(CompiledPermissions([rule("x*", .drop)]).commonBeginning(of: .read) == nil)
    }
}
