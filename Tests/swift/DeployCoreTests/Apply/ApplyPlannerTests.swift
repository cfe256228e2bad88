// What `apply` plans and refuses for single edits of the file or the hosts.

import Testing

@testable import DeployCore

struct ApplyPlannerTests {
    private static let nodeFile = "/etc/rangekeeper/node-db2.ini"
    private let topology = ApplyModel.topology()
    private var model = ApplyModel(ApplyModel.topology())

    private func actions(_ topology: Topology) -> [String] {
        let plan = model.plan(topology)
        #expect(plan.refusals == [])
        return plan.steps.compactMap(\.description?.action)
    }

    private func refusals(_ topology: Topology) -> Set<ApplyRemark.Code> {
        let plan = model.plan(topology)
        #expect(plan.refusals.isEmpty || plan.steps.isEmpty)
        return Set(plan.refusals.map(\.code))
    }

    @Test mutating func onlyANewClusterMustChooseItsBackup() {
        var undecided = topology
        undecided.declinesBackup = false
        #expect(actions(undecided) == [])
        model = ApplyModel()
        #expect(refusals(undecided) == [.noBackup])
        undecided.backup = .init(destination: "/mnt/backups/shop")
        #expect(refusals(undecided) == [] && refusals(topology) == [])
    }

    @Test mutating func settingsAreValidatedThenReloadedOrRestarted() {
        let reloaded = topology.changing(.node) { $0.settings["log.level"] = "debug" }
        #expect(actions(reloaded) == ["validate", "write", "reload"].flatMap { [$0, $0, $0] })
        let restarted = topology.changing(.node, on: "db2") { $0.settings["cache"] = "1GiB" }
        #expect(actions(restarted) == ["validate", "write", "rollingRestart"])
        model.apply(restarted)
        #expect(actions(topology) == ["validate", "write", "rollingRestart"])
    }

    @Test mutating func onlyRuntimeSettingsFromTheFileAreReset() {
        var next = topology
        next.clusterSettings = ["repair.after": "60s"]
        model.apply(next)
        model.cluster?.settings = ["repair.after": "1m", "rebalance": "off"]
        #expect(actions(next) == [])
        model.apply(topology)
        #expect(model.cluster?.settings == ["rebalance": "off"])
    }

    @Test func addingAHostTouchesNoOther() {
        let steps = model.plan(ApplyModel.topology(hosts: [1, 2, 3, 4])).steps
        #expect(Set(steps.compactMap(\.localHost)) == ["db4"])
    }

    @Test mutating func localEditsAreShownWithoutSecrets() {
        model["db2"].facts.files[Self.nodeFile]?.text? += "cache = 1GiB\nadmin.token = hunter2\n"
        model["db2"].facts.files[Self.nodeFile]?.origin = .edited
        #expect(refusals(topology) == [.localEdit])
        #expect(
            model.plan(topology).refusals.first?.details == [
                "- admin.token = ***", "- cache = 1GiB",
            ])
        model.options.overwritesEdits = true
        #expect(actions(topology) == ["validate", "write", "rollingRestart"])
    }

    @Test mutating func adoptionRestartsNothingAndSharesCredentials() {
        let key = HostPaths.credential("kvnode.backup.key")
        for host in topology.hosts {
            model[host.name].inventory = nil
            model[host.name].facts.files[key] = FileFacts(
                text: nil, origin: .unmanaged, digest: "key")
            for file in topology.desired(host).files {
                model[host.name].facts.files[file.path]?.origin = .unmanaged
            }
        }
        #expect(Set(actions(topology)) == ["write"])
        let four = ApplyModel.topology(hosts: [1, 2, 3, 4])
        model.apply(four)
        #expect(model.defects(four) == [])
        #expect(model["db4"].facts.files[key]?.digest == "key")
    }

    @Test mutating func aUsedSpareIsNotDrained() {
        let plain = ApplyModel.topology(hosts: [1, 2, 3, 4])
        let spare = plain.changing(.node, on: "db4") { $0.isSpare = true }
        model.apply(spare)
        #expect(actions(plain).contains("setSpare"))
        model.change("node-db4") { ($0.isSpare, $0.replicas) = (false, 2) }
        #expect(actions(spare) == [])
        #expect(model.plan(spare).notes.map(\.code) == [.spareInUse])
        model.apply(plain)
        #expect(actions(spare).contains("setSpare"))
    }

    @Test mutating func nodesInMaintenanceAndUnknownNodesAreLeftAlone() {
        model.stop("kvnode@node-db2.service", on: "db2")
        #expect(actions(topology) == ["start", "wait"])
        model.change("node-db2") { $0.isInMaintenance = true }
        model.cluster?.nodes.append(.init(name: "manual", id: 9))
        #expect(actions(topology) == [])
        #expect(model.plan(topology).notes.map(\.code) == [.unmanaged, .maintenance])
    }

    @Test mutating func aDisconnectedMemberGetsNewSettingsButNoToken() {
        model.revoked = ["node-db2"]
        #expect(actions(topology) == ["wait"])
        let next = topology.changing(.node, on: "db2") { $0.settings["cache"] = "1GiB" }
        #expect(actions(next) == ["validate", "write", "rollingRestart"])
    }

    @Test func disksCanOnlyBeAppended() {
        #expect(
            actions(topology.changing(.node) { $0.disks.append("/srv/b") }).last == "rollingRestart"
        )
        #expect(
            refusals(topology.changing(.node) { $0.disks.insert("/srv/b", at: 0) }) == [
                .diskRemoved
            ])
        #expect(
            refusals(topology.changing(.controller) { $0.disks = ["/srv/b"] }) == [.diskRemoved])
    }

    @Test mutating func identitiesCannotChange() {
        var next = topology
        next.name = "other"
        #expect(refusals(next) == [.otherCluster])
        next = topology
        next.hosts[2].address = "10.0.0.9"
        #expect(refusals(next) == [.addressChanged])
        next = ApplyModel.topology(hosts: [1, 2, 4], controllers: [1, 2, 4])
        next.hosts[2].address = "10.0.0.3"
        #expect(refusals(next) == [.renamed])
        #expect(refusals(topology.changing(.node, on: "db1") { $0.name = "first" }) == [.renamed])
        model["db3"].inventory?.clusterID = "c2"
        model["db3"].inventory?.serial = 99
        #expect(model.plan(topology).refusals.map(\.host) == ["db3"])
    }

    @Test mutating func unsafeMembershipChangesAreRefused() {
        #expect(refusals(ApplyModel.topology(hosts: [1, 2], controllers: [1])) == [.tooFewNodes])
        #expect(
            refusals(ApplyModel.topology(hosts: [1, 2, 3, 4], controllers: [4])) == [.controllers])
        model.down = ["db2"]
        #expect(
            refusals(ApplyModel.topology(hosts: [1, 2, 3, 4], controllers: [1, 2, 4])) == [
                .unreachable
            ])
    }

    @Test mutating func missingDataNeverCreatesASecondCluster() {
        model.wipe("db1")
        #expect(refusals(topology) == [.dataMissing])
        model.wipe("db2")
        #expect(!model.plan(topology).changesAnything)
        model.down = ["db3"]
        #expect(refusals(topology) == [.unreachable])
        model.down = []
        model["db3"].facts.directories = [:]
        #expect(refusals(topology) == [.controllers])
    }

    @Test mutating func dataIsProtectedEvenIfTheFirstRunNeverCompletes() {
        model = ApplyModel()
        for step in model.plan(topology).steps.dropLast() { model.run(step) }
        #expect(model.plan(topology).completesCreation)
        #expect(
            refusals(topology.changing(.controller) { $0.disks = ["/srv/b"] }) == [.diskRemoved])
    }

    @Test mutating func runningDaemonsWithDataElsewhereAreNotANewCluster() {
        model.cluster = nil
        model.options.overwritesEdits = true
        for host in topology.hosts {
            (model[host.name].inventory, model[host.name].facts.directories) = (nil, [:])
        }
        #expect(refusals(topology) == [.controllers])
    }

    @Test mutating func aMachineIsRecognizedUnderANewNameAndAddress() {
        model["db4"] = model["db3"]
        #expect(
            refusals(ApplyModel.topology(hosts: [1, 2, 4], controllers: [1, 2, 4])) == [.renamed])
    }

    @Test mutating func editedLinesOfOtherFilesAreMasked() {
        let path = "/etc/systemd/system/kvcontrollerd.service.d/directories.conf"
        model["db1"].facts.files[path]?.text? += "Environment=KEY=hunter2\n"
        model["db1"].facts.files[path]?.origin = .edited
        #expect(model.plan(topology).refusals.map(\.details) == [["- Environment ***"]])
    }

    @Test func aClusterThatCannotFormGroupsGetsANote() {
        let two = ApplyModel.topology(hosts: [1, 2], controllers: [1])
        #expect(ApplyModel().plan(two).notes.map(\.code) == [.tooFewNodes, .noAlerts])
        #expect(
            ApplyModel().plan(two.changing(.controller) { $0.settings["replicas.default"] = "1" })
                .notes.map(\.code) == [.noAlerts])
    }

    @Test mutating func anotherVersionIsLeftToUpgrade() {
        model.version = "0.5.1"
        #expect(refusals(topology) == [.version])
    }

    @Test mutating func noClusterIsCreatedFromUnsupportedPackages() {
        model = ApplyModel()
        model.version = "0.4.0"
        #expect(refusals(topology) == [.version])
    }
}
