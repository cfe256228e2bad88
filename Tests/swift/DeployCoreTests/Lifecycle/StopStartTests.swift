// `cluster stop`, `start` and `status` against the model hosts.

import Testing

@testable import DeployCore

struct StopStartTests {
    var model = LifecycleModel()

    @Test mutating func theWholeClusterStopsAndStartsInOrder() throws {
        let stop = try model.stop()
        #expect(
            stop.outline == [
                "disable", "stop services", "stop router", "backUp", "stop controller", "stop node",
            ])
        model.run(stop)
        #expect(try model.stop().steps == [])
        #expect(
            try model.start().outline == [
                "enable", "start controller", "pauseRepair", "start node", "start router",
                "start services", "wait", "wait", "resumeRepair", "wait",
            ])
    }

    @Test(arguments: [[], ["db1"], ["db4"], ["db3", "db4"]])
    func startUndoesStopWhereverEitherIsInterrupted(names: [String]) throws {
        for stopLimit in 1...(try model.stop(names).steps.count) {
            for startLimit in 0...12 {
                var changed = model
                changed.run(try changed.stop(names), limit: stopLimit)
                if startLimit % 2 == 0 { changed.run(try changed.stop(names)) }
                changed.run(try changed.start(names), limit: startLimit)
                changed.run(try changed.start(names))
                #expect(changed.hosts == model.hosts, "\(stopLimit), \(startLimit)")
                #expect(
                    changed.maintenance == [] && !changed.isRepairPaused && changed.exposed == [])
                #expect(try changed.start().steps == [])
            }
        }
    }

    @Test(arguments: [[], ["db4"]]) mutating func whatAnOperatorDidStays(names: [String]) throws {
        model.maintenance = ["node-db4"]
        model.hosts["db4"]?.units["kvnode@node-db4.service"]?.activeState = "inactive"
        model.hosts["db4"]?.units[Topology.Prometheus.unit]?.isEnabled = false
        let before = model.hosts
        model.run(try model.stop(names))
        let start = try model.start()
        model.run(start)
        #expect(model.hosts == before && model.maintenance == ["node-db4"])
        #expect(start.warnings.count == 1 && !start.steps.contains(.awaitHealth))
    }

    enum Outage: CaseIterable {
        case twoReplicas, otherReplicaDown, haproxy, lastRouter, soleController, noController
    }

    @Test(arguments: Outage.allCases) mutating func anOutageNeedsItsFlag(outage: Outage) throws {
        var names = ["db1"]
        func fail(_ unit: String, on hosts: [String]) {
            for host in hosts { model.hosts[host]?.units[unit]?.activeState = "failed" }
        }
        switch outage {
        case .twoReplicas: names.append("db2")
        case .otherReplicaDown: fail("kvnode@node-db2.service", on: ["db2"])
        case .haproxy:
            model.topology.haproxy = .init(host: "db1")
            model.hosts["db1"]?.units[Topology.HAProxy.unit] = UnitFacts()
        case .lastRouter: fail("kvrouter.service", on: ["db2", "db3", "db4"])
        case .soleController:
            model.topology = ApplyModel.topology(hosts: [1, 2, 3, 4], controllers: [1])
        case .noController: fail("kvcontrollerd.service", on: ["db2", "db3"])
        }
        #expect(#expect(throws: DeployError.self) { try model.stop(names) }?.kind == .unhealthy)
        let plan = try model.stop(names, allowsDowntime: true)
        #expect(plan.warnings.count == 1 && plan.outline.contains("stop node"))
    }

    @Test(arguments: [false, true])
    mutating func repairStaysOffUntilEveryHostIsBack(isUnreachable: Bool) throws {
        let before = model.hosts
        model.run(try model.stop())
        if isUnreachable {
            model.unreachable = ["db4"]
        } else {
            model.run(try model.start(["db1"]))
        }
        let partial = try model.start(isUnreachable ? [] : ["db2", "db3"])
        model.run(partial)
        #expect(model.isRepairPaused && partial.unreachable == (isUnreachable ? ["db4"] : []))
        model.unreachable = []
        model.run(try model.start())
        #expect(model.hosts == before && !model.isRepairPaused && model.exposed == [])
    }

    @Test mutating func aStartWithoutALostHostResumesRepairAndEnds() throws {
        model.run(try model.stop())
        model.unreachable = ["db4"]
        model.run(try model.start())
        model.topology.hosts.removeLast()
        model.topology.prometheus = nil
        let plan = try StartPlanner.plan(hosts: [], model.observed, omitsMembers: true)
        #expect(plan.steps.contains(.resumeRepair) && !plan.steps.contains(.awaitHealth))
    }

    @Test mutating func aStartIsRefusedIfNothingWouldRun() throws {
        model.run(try model.destroy())
        #expect(#expect(throws: DeployError.self) { try model.start() }?.kind == .refused)
    }

    @Test func stoppingTheMonitoringHostWarns() throws {
        #expect(try model.stop(["db4"]).warnings.count == 1)
        #expect(try model.stop(["db3"]).warnings == [])
    }

    @Test mutating func applyIsRefusedUntilTheUnitsAreEnabledAgain() throws {
        func refusedHosts() -> [String?] {
            var observed = ApplyObservation(build: PackageBuild(version: "0.5.0")!)
            (observed.hosts, observed.inventories) = (model.hosts, model.records.inventories)
            return ApplyPlanner.plan(model.topology, observed, .init(admin: "anna")).refusals
                .filter { $0.code == .stopped }.map(\.host)
        }
        model.run(try model.stop(["db4"]))
        #expect(refusedHosts() == ["db4"])
        model.run(try model.start(), limit: 1)
        #expect(refusedHosts() == [])
    }

    @Test mutating func statusTellsStoppedFromDown() throws {
        func status() -> String {
            let overview = ClusterOverview(model.observed, hosts: [], foreign: [])
            return ([overview.verdict] + overview.hosts.map(\.state.rawValue)).joined(
                separator: " ")
                + " \(overview.notes.count) \(overview.isHealthy)"
        }
        #expect(status() == "healthy up up up up 0 true")
        model.run(try model.stop(["db4"]))
        model.hosts["db2"]?.units["kvrouter.service"]?.activeState = "failed"
        #expect(status() == "healthy up degraded up stopped 1 false")
        model.run(try model.stop())
        model.unreachable = ["db1"]
        #expect(status() == "stopped unreachable stopped stopped stopped 1 false")
        for name in model.hosts.keys { model.hosts[name]?.state = [:] }
        #expect(status() == "down unreachable down down down 0 false")
        model.unreachable = Set(model.hosts.keys)
        #expect(status().hasPrefix("unknown"))
    }
}
