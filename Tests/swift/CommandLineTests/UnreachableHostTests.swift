// What the `kvctl cluster` commands report about a topology file whose host is unreachable.

import Foundation
import TestKit
import Testing

@Suite struct UnreachableHostTests {
    private let directory = TemporaryDirectory()

    /// Runs `kvctl cluster` with `words` on the file shop.yaml, which has one host and the lines `extra`. The SSH
    /// configuration makes every login fail without opening a connection.
    private func cluster(_ words: [String], extra: String = "version: 0.5.0") throws -> CommandRun {
        let text = """
            name: shop
            hosts: [{name: db1, address: 127.0.0.1}]
            controllers: [db1]
            \(extra)
            """
        directory.write("shop.yaml", Array(text.utf8))
        directory.write("ssh", Array("ProxyCommand /bin/false\n".utf8))
        let operands = [directory.path + "/shop.yaml", "--ssh-config", directory.path + "/ssh"]
        return try CommandRun("kvctl", ["cluster"] + words + operands)
    }

    @Test func aDryRollbackReportsTheSSHFailure() throws {
        let kept = try cluster(["rollback", "--dry-run"])
        let named = try cluster(["rollback", "--dry-run", "--to", "0.4.0"])
        for run in [kept, named] {
            // Release 0.4 exits with the same code.
            #expect(run.exitCode == 7)
            #expect(run.errors.contains("db1: "), "\(run.errors)")
            #expect(run.errors.contains("the rollback would fail"), "\(run.errors)")
            #expect(!run.errors.contains("has not run"), "\(run.errors)")
        }
    }

    @Test func checkReportsWhatThisMachineLacks() throws {
        directory.write("empty", [])
        let extra = """
            packages: ./nope
            prometheus: {host: db1, token: {env: NOPE}}
            alertmanager:
              receiver: {pagerduty: {file: nope}, slack: {env: NOPE}}
              heartbeat: {url: "http://127.0.0.1/", token: {file: empty}}
            """
        let output = try cluster(["check"], extra: extra).output
        for line in [
            "failure [packages] cluster: ",
            "failure [secret] cluster: alertmanager.receiver.pagerduty: ",
            "failure [secret] cluster: alertmanager.receiver.slack: ",
            "failure [secret] cluster: alertmanager.heartbeat.token: ",
            // Release 0.4 passes without this secret, so it must not be a finding.
            "note [secret] cluster: prometheus.token: ",
        ] {
            #expect(output.contains(line), "\(output)")
        }
    }

    @Test func applyNamesTheKeyOfAMissingSecret() throws {
        let extra = "version: 0.5.0\nprometheus: {host: db1, token: {env: NOPE}}"
        let run = try cluster(["apply", "--dry-run"], extra: extra)
        #expect(run.exitCode == 7)
        #expect(run.errors.contains("prometheus.token: "), "\(run.errors)")
    }

    @Test func adviceRepeatsTheFileAndTheSSHFlags() throws {
        let run = try cluster(["apply"])
        let advice =
            "kvctl cluster check \(directory.path)/shop.yaml --ssh-config \(directory.path)/ssh"
        #expect(run.exitCode == 3)
        #expect(run.errors.contains(advice), "\(run.errors)")
    }
}
