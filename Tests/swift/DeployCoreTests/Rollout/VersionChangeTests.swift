// Rollback points, and the upgrades and rollbacks that are refused.

import DeployCore
import KVBase
import Testing

struct VersionChangeTests {
    private func hosts(_ builds: String..., point: String? = nil) -> [String: HostFacts] {
        var all: [String: HostFacts] = [:]
        for (index, id) in builds.enumerated() {
            var facts = HostFacts(name: "h\(index)")
            facts.packages["kvnode"] = PackageBuild(id: id)?.version
            facts.state[PackageBuild.stateKey] = id
            facts.state[RollbackPoint.stateKey] = point
            all[facts.name] = facts
        }
        return all
    }

    private func point(_ target: String, _ hosts: [String: HostFacts]) throws -> String? {
        try VersionChange.checkUpgrade(to: PackageBuild(id: target)!, hosts: hosts)?.stored
    }

    private func mayRollBack(to target: String, _ hosts: [String: HostFacts], format: UInt8?)
        -> Bool
    {
        (try? VersionChange.checkRollback(
            to: PackageBuild(id: target)!, hosts: hosts,
            format: format.map { FormatFacts(finalized: $0) },
            allowsDowntime: false)) != nil
    }

    @Test func rollbackPointIsTheLastCompleteVersion() throws {
        #expect(try point("0.6.0", hosts("0.5.0", "0.6.0")) == "1 0.5.0")
        #expect(try point("0.6.0", hosts("0.6.0", "0.6.0", point: "1 0.5.0")) == "1 0.5.0")
        #expect(try point("0.6.1", hosts("0.6.0", "installing", point: "1 0.5.0")) == "1 0.5.0")
        #expect(try point("0.6.2", hosts("0.6.0", "0.6.1", point: "1 0.5.0")) == "1 0.5.0")
        #expect(try point("0.10.0", hosts("0.6.0", "0.6.0", point: "1 0.5.0")) == "2 0.6.0")
        #expect(try point("0.6.0_bb", hosts("0.6.0_aa")) == "1 0.6.0_aa")
    }

    @Test func refusesDowngradesAndOldReleases() {
        #expect(throws: DeployError.self) { try point("0.5.0", hosts("0.6.0")) }
        #expect(throws: DeployError.self) { try point("0.4.0", hosts("0.3.0")) }
        #expect(!mayRollBack(to: "0.4.0", hosts("0.5.0"), format: 6))
        #expect(!mayRollBack(to: "0.6.0", hosts("0.5.0"), format: 7))
    }

    @Test func aRollingUpgradeNeedsAFinalizedRelease5() {
        func refusal(_ build: String, format: UInt8?) -> DeployError? {
            do throws(DeployError) {
                try VersionChange.checkRollingUpgrade(
                    hosts: hosts(build), format: format.map { FormatFacts(finalized: $0) })
                return nil
            } catch {
                return error
            }
        }
        #expect(refusal("0.5.0", format: 7) == nil && refusal("0.5.0", format: nil) == nil)
        for error in [
            refusal("0.5.0", format: 6), refusal("0.3.0", format: 5), refusal("0.4.0", format: nil),
        ] {
            #expect(error?.kind == .refused)
            #expect(
                ["release 0.5", "--offline"].allSatisfy { error?.message.contains($0) == true })
        }
    }

    @Test func finalizationEndsRollbackAcrossFormatVersions() {
        #expect(mayRollBack(to: "0.5.0", hosts("0.6.0"), format: 7))
        #expect(!mayRollBack(to: "0.5.0", hosts("0.6.0"), format: 8))
        #expect(mayRollBack(to: "0.6.0", hosts("0.6.1"), format: 8))
        #expect(mayRollBack(to: "0.5.0", hosts("0.6.0", "0.5.0"), format: nil))
        #expect(!mayRollBack(to: "0.5.0", hosts("0.6.0", "0.6.0"), format: nil))
    }

    @Test func thisReleaseIsInTheTableOfFormatVersions() {
        #expect(PackageBuild(version: Product.version)?.formatVersion == .highest)
    }

    @Test(arguments: ["", "latest", "1/../2", "1 2", "1*", "1_../x"]) func rejectsUnsafeNames(
        id: String
    ) {
        #expect(PackageBuild(id: id) == nil)
    }
}
