// Plans of `apply --restore-from`, and the tests of the backup destination in plans.

import KVBase
import Testing

@testable import DeployCore

struct SiteRestoreTests {
    private static let shared = "/mnt/backup"

    private func file(backup: String = shared, hosts: [Int] = [1, 2, 3]) -> Topology {
        var topology = ApplyModel.topology(hosts: hosts)
        topology.backup = .init(destination: backup)
        topology.clusterSettings = ["repair.after": "7m"]
        return topology
    }

    private func request(_ source: String = shared, folder: String = "restored-1")
        -> SiteRestore.Request
    {
        .init(source: BackupLocation(source), folder: folder, hasRootSecret: true)
    }

    private func restoring() -> ApplyModel {
        var model = ApplyModel()
        model.options.restore = request()
        model.backedUpSettings = ["repair.after": "1m"]
        return model
    }

    private func destinations(_ model: ApplyModel) -> Set<String> {
        let texts = model.machines.values.flatMap(\.facts.files.values).compactMap(\.text)
        let settings = texts.flatMap { text in
            [DaemonRole.node, .controller].compactMap { DaemonSettings($0, text: text) }
        }
        return Set(settings.compactMap { $0["backup.destination"] })
    }

    private func actions(_ plan: ApplyPlan) -> [String] {
        plan.steps.compactMap(\.description?.action)
    }

    @Test func anInterruptedRestoreContinuesAndNeverUsesTheOldDestination() throws {
        var model = restoring()
        let plan = model.plan(file())
        try #require(plan.restores, "\(plan.refusals)")
        for step in plan.steps {
            model.run(step)
            var resumed = model
            // A later run proposes another name.
            resumed.options.restore = request(folder: "restored-2")
            #expect(resumed.apply(file()).refusals == [], "after \(step)")
            #expect(resumed.isRestored && resumed.cluster?.hasAdmin == true, "after \(step)")
            #expect(resumed.cluster?.settings["repair.after"] == "7m", "after \(step)")
            #expect(destinations(resumed) == ["/mnt/backup/restored-1"], "after \(step)")
            #expect(resumed.violations == [] && resumed.plan(file()).steps == [], "after \(step)")
        }
    }

    @Test func laterRunsOfTheSameFileKeepTheFolder() {
        var model = restoring()
        model.apply(file())
        model.options.restore = nil
        #expect(model.plan(file()).steps == [])
        #expect(model.plan(file()).notes.map(\.code).contains(.backupFolder))
        model.apply(file(hosts: [1, 2, 3, 4]))
        #expect(destinations(model) == ["/mnt/backup/restored-1"])
        // The file may also name the folder, as that of an adopted cluster does.
        let named = file(backup: "/mnt/backup/restored-1", hosts: [1, 2, 3, 4])
        #expect(!model.plan(named).changesAnything)
        model.apply(file(backup: "/mnt/other", hosts: [1, 2, 3, 4]))
        #expect(destinations(model) == ["/mnt/other"] && model.violations == [])
    }

    @Test(arguments: [
        ("/mnt/backup/", "/mnt//backup", "/mnt/backup/restored-1"),
        ("/mnt/backup", "/mnt/backup/restored-0", "/mnt/backup/restored-1"),
        ("/mnt/backup", "/mnt/backup2", "/mnt/backup"),
        ("/mnt/backup", "/mnt/backup/old", "/mnt/backup"),
        ("s3://b/p?region=r", "s3://b/p/", "s3://b/p/restored-1?region=r"),
        ("s3://b", "s3://b", "s3://b/restored-1"),
        ("s3://b/new", "s3://b/p", "s3://b/new"),
    ])
    func onlyADestinationThatHoldsTheSourceIsDiverted(to: String, from: String, used: String) {
        var topology = file(backup: to)
        topology.divertBackup(after: .resolve(stored: nil, request(from), topology))
        #expect(topology.backup?.destination == used)
    }

    @Test func aRestoreNeedsNewHostsAndMustBeFinished() {
        var running = ApplyModel(file())
        running.options.restore = request("/mnt/old")
        #expect(running.plan(file()).refusals.map(\.code) == [.restore])

        var model = restoring()
        for step in model.plan(file()).steps.prefix(while: { $0.description?.action != "restore" })
        {
            model.run(step)
        }
        model.options.restore = nil
        #expect(model.plan(file()).refusals.map(\.code) == [.restore])
        model.options.restore = request()
        model.apply(file())
        model.options.restore = request("/mnt/old")
        #expect(model.plan(file()).refusals.map(\.code) == [.restore])
    }

    @Test func theBackupIsTestedAfterTheInstallationAndBeforeAnySettings() throws {
        let added = ApplyModel(file()).plan(file(hosts: [1, 2, 3, 4]))
        for plan in [ApplyModel().plan(file()), added, restoring().plan(file())] {
            let names = actions(plan)
            let probe = try #require(names.firstIndex(of: "probeBackup"))
            #expect(names[..<probe].contains("install"))
            #expect(Set(names[..<probe]).isDisjoint(with: ["write", "writeSecret", "start"]))
        }
        let model = ApplyModel(file())
        #expect(model.plan(file(backup: "s3://b/p")).probesBackup)
        #expect(!model.plan(file().changing(.node) { $0.settings["cache"] = "1GiB" }).probesBackup)
    }

    @Test func anOutageOfAVerifiedDestinationDoesNotPreventAddingAHost() {
        let model = ApplyModel(file())
        func isRefused(_ plan: ApplyPlan, failing: [String]) -> Bool {
            var seen = BackupObservations(BackupLocation(Self.shared), owner: .cluster("a"))
            seen.established = plan.establishedBackupHosts
            if failing.isEmpty {
                (seen.readFailure, seen.reader) = ("down", "db4")
            } else {
                for host in ["db1", "db2", "db3", "db4"] {
                    var attempt = BackupAttempt(userID: "100")
                    attempt.writeFailure = failing.contains(host) ? "down" : nil
                    seen.attempts[host] = attempt
                }
            }
            #expect(!seen.findings.isEmpty)
            return seen.findings.contains { $0.severity == .failure }
        }
        let added = model.plan(file(hosts: [1, 2, 3, 4]))
        let moved = model.plan(file(backup: "/mnt/other", hosts: [1, 2, 3, 4]))
        for failing in [[], ["db1"], ["db1", "db2", "db3", "db4"]] as [[String]] {
            #expect(!isRefused(added, failing: failing))
            #expect(isRefused(moved, failing: failing))
        }
        #expect(isRefused(added, failing: ["db4"]))
    }

    @Test func aNewRootSecretIsNeverAKeptOne() {
        var model = restoring()
        model.options.restore?.hasRootSecret = false
        #expect(model.plan(file()).refusals == [])
        // An interrupted run continues with the secret that it has generated.
        var resumed = model
        for step in model.plan(file()).steps.prefix(while: { $0.description?.action != "restore" })
        {
            resumed.run(step)
        }
        #expect(resumed.plan(file()).refusals == [])
        model.machines["db1"]?.facts.files[ApplyPlanner.rootSecretPath] = FileFacts(text: nil)
        #expect(model.plan(file()).refusals.map(\.code) == [.restore])
    }

    @Test func oneOfSeveralBackupsIsNeverGuessed() throws {
        let source = BackupLocation(Self.shared)
        let found = [
            BackupContents(source, clusters: ["a"], lastWrite: ""),
            BackupContents(source.appending("restored-1"), clusters: ["b"], lastWrite: ""),
        ]
        func choose(_ found: [BackupContents], _ cluster: String?) -> String? {
            try? BackupContents.choose(among: found, cluster: cluster, source: source).location.path
        }
        #expect(choose(found, nil) == nil && choose(found, "c") == nil && choose([], nil) == nil)
        #expect(choose(found, "a") == Self.shared)
        #expect(choose(found, "b") == "/mnt/backup/restored-1")
        #expect(choose([found[1]], nil) == "/mnt/backup/restored-1")
    }
}
