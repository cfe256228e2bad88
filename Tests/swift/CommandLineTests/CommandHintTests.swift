// A natural guess at a command names the command that does the job.

import Foundation
import TestKit
import Testing

@Suite struct CommandHintTests {
    @Test(arguments: [
        ("group replace 1", "node replace"), ("table split stocks", "shard split"),
        ("table shards", "shard list"), ("shard ls", "shard list"), ("cluster top", "load top"),
        ("record del t k", "record delete"), ("cluster restore", "backup restore"),
        ("node rebalance", "cluster rebalance"), ("cluster story", "cluster events"),
        ("user del anna", "user remove"), ("table delete stocks", "table drop"),
        ("tables ls", "table list"), ("create table stocks", "table create"),
        ("rollback", "cluster rollback"), ("upgrade rollback", "cluster rollback"),
        ("node add", "cluster apply"), ("help table split", "shard split"),
        ("--dir /nonexistent table split", "shard split"), ("-o json table merge", "shard merge"),
    ])
    func aGuessNamesTheCommand(guess: String, command: String) throws {
        let run = try CommandRun("kvctl", guess.components(separatedBy: " "))
        #expect(run.exitCode == 2 && run.output.isEmpty)
        #expect(run.errors.contains("kvctl \(command)"), "\(run.errors)")
    }

    @Test(arguments: [
        ("cetrs", "certs"), ("stauts", "status"),
    ])
    func aMisspelledNameIsCorrected(guess: String, name: String) throws {
        let run = try CommandRun("kvctl", guess.components(separatedBy: " "))
        #expect(run.exitCode == 2 && run.errors.contains("did you mean \(name)?"), "\(run.errors)")
    }

    @Test(arguments: ["backup", "cluster", "group", "node", "replica", "table"])
    func aFamilyListsRelatedCommandsThatExist(family: String) throws {
        let help = try CommandRun("kvctl", [family, "--help"]).output
        let list = try #require(
            help.components(separatedBy: "Related commands: ").dropFirst().first
        )
        .components(separatedBy: "see: ")[0]
        for name in list.split(separator: ",") {
            let words = name.split(whereSeparator: \.isWhitespace).map { String($0) }
            #expect(try CommandRun("kvctl", words + ["--help"]).exitCode == 0, "\(name)")
        }
    }

    @Test(arguments: [
        ("nodes", "node list"), ("nodes --help", "node list"), ("help why", "cluster why"),
        ("--dir /nonexistent drain node-1", "node drain"), ("certs", "certs list"),
        ("config -o json", "config list"),
        ("certs authority", "certs ca"), ("join-token --role node", "join-token create"),
        ("data-backup now", "backup now --scope data"), ("data-backup", "backup"),
        ("upgrade finish --yes", "upgrade finalize"),
        ("restore stocks", "table restore"), ("restore --from /b", "metadata restore"),
        ("import --from redis://host", "database import"),
        ("table create t --if-missing", "table create --if-not-exists"),
        ("join-token create --for=2h", "join-token create --ttl"),
        ("cluster apply --revert", "cluster apply"),
    ])
    func aFormerNameIsAnErrorThatNamesItsSuccessor(former: String, successor: String) throws {
        let run = try CommandRun("kvctl", former.components(separatedBy: " "))
        #expect(run.exitCode == 2 && run.output.isEmpty)
        #expect(run.errors.prefix { $0 != "\n" }.contains("kvctl \(successor)"), "\(run.errors)")
    }

    @Test func aTopologyFileIsNotAPlan() throws {
        let directory = TemporaryDirectory()
        directory.write("cluster.yaml", Array("name: shop\n".utf8))
        let run = try CommandRun("kvctl", ["ops", "apply", directory.path + "/cluster.yaml"])
        #expect(run.exitCode == 2 && run.errors.contains("kvctl cluster apply \(directory.path)"))
    }
}
