// A natural guess at a command names the command that does the job.

import Foundation
import TestKit
import Testing

@Suite struct CommandHintTests {
    @Test(arguments: [
        ("node replace node-1", "replace"), ("table split stocks", "split"),
        ("shard split", "split"), ("shard list", "shards"), ("cluster status", "status"),
        ("user del anna", "user remove"), ("table delete stocks", "table drop"),
        ("tables ls", "table list"), ("create table stocks", "table create"),
        ("rollback", "cluster rollback"), ("upgrade rollback", "cluster rollback"),
        ("node add", "cluster apply"), ("help node replace", "replace"),
        ("--dir /nonexistent node replace", "replace"), ("-o json shard merge", "merge"),
    ])
    func aGuessNamesTheCommand(guess: String, command: String) throws {
        let run = try CommandRun("kvctl", guess.components(separatedBy: " "))
        #expect(run.exitCode == 2 && run.output.isEmpty)
        #expect(run.errors.contains("kvctl \(command)"), "\(run.errors)")
    }

    @Test(arguments: ["cluster", "group", "node", "replica", "table"])
    func aFamilyListsRelatedCommandsThatExist(family: String) throws {
        let help = try CommandRun("kvctl", [family, "--help"]).output
        let list = try #require(
            help.components(separatedBy: "Related commands: ").dropFirst().first
        )
        .components(separatedBy: "see: ")[0]
        for name in list.split(whereSeparator: { $0 == "," || $0.isWhitespace }) {
            #expect(try CommandRun("kvctl", [String(name), "--help"]).exitCode == 0, "\(name)")
        }
    }

    @Test func aTopologyFileIsNotAPlan() throws {
        let directory = TemporaryDirectory()
        directory.write("cluster.yaml", Array("name: shop\n".utf8))
        let run = try CommandRun("kvctl", ["apply", directory.path + "/cluster.yaml"])
        #expect(run.exitCode == 2 && run.errors.contains("kvctl cluster apply \(directory.path)"))
    }
}
