// Feeds the checks that run once a second, and keeps their latest findings.

import ControllerCore
import HealthCore
import KVBase
import ShardCore
import TelemetryCore

public struct Detectors {
    public private(set) var findings: [Finding] = []
    private var errors = ErrorRateCheck()
    private var latency = LatencyCheck()
    private var clients = ClientLoads()
    private var tenants = NoisyTenantCheck()
    private var operations = StuckOperationCheck()
    private var missing = MissingTelemetryCheck()

    /// Runs the checks and updates `findings`. The active controller calls it once a second.
    public mutating func observe(_ inputs: TelemetryInputs, _ views: ClusterViews) {
        let thresholds = HealthThresholds(of: views.controller)
        let routers = inputs.routers.sorted()
        findings = daemonFindings(
            inputs.nodes.map(DaemonName.node) + routers.map(DaemonName.router), inputs, views,
            thresholds)
        if let tables = LimitCheck(percent: thresholds.limitPercent).tables(
            UInt64(views.controller.tables.total),
            limit: UInt64(views.controller.settings.tablesMax))
        {
            findings.append(tables)
        }
        if let filling = views.capacityFinding(bytesPerDay: inputs.telemetry.diskBytesPerDay) {
            findings.append(filling)
        }
        if inputs.checksTraffic {
            let traffic = ClientTraffic(
                inputs.telemetry, routers: routers, sustain: thresholds.sustain, now: views.now)
            findings += trafficFindings(traffic, thresholds, now: views.now)
        }
        findings += operations.observe(
            views.runningOperations, after: thresholds.stuckAfter, now: views.now
        )
        .compactMap { views.stuckFinding(OperationID(rawValue: $0.id), idle: $0.idle) }
    }

    /// Keeps the latency baseline current. A standby controller calls it once a second.
    public mutating func observeAsStandby(_ telemetry: ClusterTelemetry, now: Instant) {
        latency.standBy(telemetry.clientWindow(ClientTraffic.spanMax, now: now), now: now)
    }

    /// Resets the checks when the controller stops being active, except for the latency baseline.
    public mutating func deactivate() {
        findings = []
        errors = ErrorRateCheck()
        tenants = NoisyTenantCheck()
        operations = StuckOperationCheck()
        missing = MissingTelemetryCheck()
    }

    public mutating func record(
        _ round: [ClientHeat], from router: ConnectionID, _ controller: Controller, now: Instant
    ) {
        let loads = round.map { client in
            let cost = client.shards.reduce(UInt64(0)) { $0 &+ $1.heat.smallRequests }
            let table = client.shards.max { $0.heat.time < $1.heat.time }
                .flatMap { controller.shards[$0.shard] }.flatMap { controller.tables[$0.table] }
            return ClientLoads.Client(
                name: client.name, cost: cost,
                tables: table.map { [$0.name] } ?? [])
        }
        clients.record(loads, from: router.number, now: now)
    }

    private mutating func trafficFindings(
        _ traffic: ClientTraffic, _ thresholds: HealthThresholds, now: Instant
    ) -> [Finding] {
        let sustain = thresholds.sustain
        return [
            errors.observe(traffic, percent: thresholds.errorsPercent, sustain: sustain, now: now),
            latency.observe(
                traffic, factor: thresholds.latencyFactor, floor: thresholds.latencyMin,
                sustain: sustain, now: now),
            tenants.observe(
                clients, percent: thresholds.clientPercent, rate: thresholds.clientRate,
                sustain: sustain, now: now),
        ].compactMap { $0 }
    }

    private mutating func daemonFindings(
        _ daemons: [DaemonName], _ inputs: TelemetryInputs, _ views: ClusterViews,
        _ thresholds: HealthThresholds
    ) -> [Finding] {
        let limits = LimitCheck(percent: thresholds.limitPercent)
        var found: [Finding?] = []
        var ages: [(daemon: Subject, age: Nanoseconds?)] = []
        var certificates = inputs.ownCertificates.map {
            (holder: Subject.controller(views.controller.settings.name), validity: $0)
        }
        var shortages: [Finding] = []
        var aborted: [AbortedCommand] = []
        if let own = inputs.ownMemory {
            shortages = MemoryCheck.findings(
                of: .controller(views.controller.settings.name), own.state, uptime: own.uptime)
        }
        for daemon in daemons {
            let subject = Subject(daemon.kind == .node ? .node : .router, daemon.name)
            let sample = inputs.telemetry.latest(of: daemon, now: views.now)
            ages.append((subject, sample?.age))
            guard let sample, !sample.isStale else { continue }
            let report = sample.report
            aborted += report.abortedCommands
            found.append(
                limits.resources(
                    of: subject, connections: report.connections, descriptors: report.descriptors))
            if let memory = report.memory {
                shortages += MemoryCheck.findings(of: subject, memory, uptime: report.uptime)
            }
            if let validity = report.certificate { certificates.append((subject, validity)) }
        }
        found.append(missing.observe(ages, now: views.now))
        found.append(
            CertificateCheck.finding(
                certificates, before: thresholds.certificateBefore,
                now: Timestamp(milliseconds: views.wallClock)))
        return found.compactMap { $0 } + shortages
            + AbortCheck.findings(aborted) { views.controller.tables[$0]?.name }
    }
}
