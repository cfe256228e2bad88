// `cluster destroy` against the model hosts.

import Testing

@testable import DeployCore

struct DestroyTests {
    var model = LifecycleModel()
    private let nodeData = "/var/lib/rangekeeper/node-db4"

    @Test(arguments: [false, true], [false, true])
    mutating func eachFlagDeletesOnlyItsPart(data: Bool, backups: Bool) throws {
        let plan = try model.destroy(data: data, backups: backups)
        #expect(plan.outline.contains("deleteData") == data)
        #expect(plan.outline.contains("deleteBackup") == backups)
        #expect(plan.steps.contains(.backUp(isRequired: data)) == !backups)
        model.run(plan)
        let files = Set(model.hosts["db1"]!.files.keys)
        #expect(files.contains("/etc/rangekeeper/node-db1.ini") == !data)
        #expect(files.contains(ApplyPlanner.rootSecretPath) == !(data && backups))
        #expect(model.records.inventories.isEmpty == data)
        #expect(!model.hosts.values.flatMap(\.files.keys).contains { $0.hasPrefix("/etc/systemd") })
        #expect(model.observed.services().allSatisfy { !model.observed.isStarted($0) })
        #expect(try model.destroy(data: data).steps == [])
    }

    @Test(arguments: [[], ["db4"]]) mutating func continuesAfterAnyStep(names: [String]) throws {
        if !names.isEmpty {
            model.retire("db4")
            // Only the data shows whose host it was.
            for path in model.hosts["db4"]!.files.keys {
                model.hosts["db4"]?.files[path]?.text = ""
            }
        }
        let plan = try model.destroy(names, data: true)
        var complete = model
        complete.run(plan)
        #expect(complete.records.directories["db4"] == [:] && complete.hosts["db4"]?.files == [:])
        #expect(complete.hosts["db4"]?.state == [PackageBuild.stateKey: "0.5.0"])
        #expect((complete.hosts["db1"] == model.hosts["db1"]) == !names.isEmpty)
        for limit in 0...plan.steps.count {
            var changed = model
            changed.run(plan, limit: limit)
            changed.run(try changed.destroy(names, data: true))
            #expect(changed.hosts == complete.hosts, "interrupted after \(limit)")
            #expect(changed.records.directories == complete.records.directories)
        }
    }

    @Test mutating func whatApplyDidNotInstallStays() throws {
        model.hosts["db4"]?.files["/etc/rangekeeper/other.ini"] = FileFacts(
            text: "", origin: .unmanaged)
        model.hosts["db4"]?.units["kvnode@other.service"] = UnitFacts()
        model.records.directories["db4"]?["/var/lib/rangekeeper/other"] = .init(clusterID: "bb")
        model.records.inventories["db3"] = nil
        let (untouched, plan) = (model.hosts["db3"], try model.destroy(data: true))
        model.run(plan)
        #expect(model.hosts["db3"] == untouched && plan.warnings.count == 1)
        #expect(model.hosts["db4"]?.units["kvnode@other.service"] == UnitFacts())
        #expect(
            model.hosts["db4"]?.files.count == 1 && model.records.directories["db4"]?.count == 1)
    }

    @Test mutating func aHostThatAnOutdatedFileLacksIsIncluded() throws {
        model.topology = ApplyModel.topology()
        model.run(try model.destroy(data: true))
        #expect(model.records.directories["db4"] == [:])
    }

    @Test mutating func aFormerMemberMayBeInTheFileAgain() throws {
        let topology = model.topology
        model.retire("db4")
        model.topology.hosts = topology.hosts
        var cluster = model.cluster
        cluster?.nodes.removeLast()
        var request = DestroyPlanner.Request(hosts: ["db4"])
        request.deletesData = true
        let observed = ObservedCluster(model.topology, hosts: model.hosts, cluster: cluster)
        #expect(
            try DestroyPlanner.plan(request, observed, model.records).outline.contains("deleteData")
        )
    }

    private mutating func changeInventories(_ change: (inout Inventory) -> Void) {
        for name in model.hosts.keys { change(&model.records.inventories[name]!) }
    }

    @Test(arguments: [false, true])
    mutating func aRestoredClusterHasItsOwnBackup(isComplete: Bool) throws {
        let own = "/mnt/backup/restored-1"
        changeInventories {
            $0.backup = isComplete ? own : nil
            $0.restore = SiteRestore(
                source: "/mnt/backup",
                diversion: .init(destination: "/mnt/backup", folder: "restored-1"),
                isComplete: isComplete)
        }
        #expect(try model.destroy(backups: true).deletedBackup == own)
        let plan = try model.destroy(data: true)
        #expect(plan.kept.contains("the backup in \(own)"))
        #expect(plan.steps.contains(.backUp(isRequired: true)) == isComplete)
    }

    @Test(arguments: [nil, "/mnt/former"] as [String?])
    mutating func aFileWithoutTheCurrentBackupDeletesNothing(destination: String?) throws {
        changeInventories { $0.backup = "/mnt/backup" }
        model.topology.backup = destination.map { .init(destination: $0) }
        let outdated = model
        #expect(throws: DeployError.self) { try outdated.destroy(data: true) }
        #expect(throws: DeployError.self) { try outdated.destroy(backups: true) }
        #expect(try !outdated.destroy().steps.isEmpty)
    }

    enum Refusal: CaseIterable {
        case otherName, otherID, foreignData, barrier, noBackup
        case member, memberNotInFile, memberByAlias, stranger, formerHostOfOtherCluster, reusedDisk
    }

    @Test(arguments: Refusal.allCases) mutating func refusals(refusal: Refusal) {
        var names: [String] = []
        switch refusal {
        case .otherName: model.records.inventories["db4"]?.name = "bank"
        case .otherID: model.records.inventories["db4"]?.clusterID = "bb"
        case .foreignData: model.records.directories["db4"]?[nodeData]?.clusterID = "bb"
        case .barrier: model.records.directories["db4"]?[nodeData]?.barrier = nodeData + "/log"
        case .noBackup: model.topology.backup = nil
        case .member: names = ["db4"]
        case .memberNotInFile: (names, model.topology) = (["db4"], ApplyModel.topology())
        case .memberByAlias:
            names = ["alias"]
            model.hosts["alias"] = HostFacts(name: "alias")
            model.hosts["alias"]?.system.instance = "db4"
        case .stranger, .formerHostOfOtherCluster, .reusedDisk:
            names = ["db4"]
            var copy = model.records.inventories["db4"]
            model.retire("db4")
            if refusal == .stranger {
                model.records.directories["db4"]?[nodeData] = nil
                for path in model.hosts["db4"]!.files.keys {
                    model.hosts["db4"]?.files[path]?.text = ""
                }
            } else if refusal == .reusedDisk {
                model.records.directories["db4"]?[nodeData]?.clusterID = "bb"
            } else {
                copy?.clusterID = "bb"
                model.records.inventories["db4"] = copy
            }
        }
        let error = #expect(throws: DeployError.self) {
            try model.destroy(names, data: true, backups: refusal == .noBackup)
        }
        #expect(error?.kind == .refused)
    }
}
