// Feeds the checks that run once a second, and keeps their latest findings.

import ControllerCore
import EventLoop
import HealthCore
import KVBase
import RPC
import ShardCore
import TelemetryCore
import Trust
import WireProtocol

final class Detectors {
    private(set) var findings: [Finding] = []
    private var errors = ErrorRateCheck()
    private var latency = LatencyCheck()
    private var clients = ClientLoads()
    private var tenants = NoisyTenantCheck()
    private var operations = StuckOperationCheck()
    private var missing = MissingTelemetryCheck()

    /// Call once a second on the active controller.
    func observe(_ server: ControllerServer, _ views: ClusterViews) {
        let thresholds = HealthThresholds(of: views.controller)
        let routers = Set(server.routers.filter(\.supportsTelemetry).map(\.name)).sorted()
        let nodes = views.controller.nodes.elements.filter(\.isLive).compactMap { node in
            node.connection.flatMap { server.sessions[$0]?.connection.peer }
        }.filter(\.supportsTelemetry).map(\.name)
        findings = daemonFindings(
            nodes.map(DaemonName.node) + routers.map(DaemonName.router), server, views, thresholds)
        if let tables = LimitCheck(percent: thresholds.limitPercent).tables(
            UInt64(views.controller.tables.total),
            limit: UInt64(views.controller.settings.tablesMax))
        {
            findings.append(tables)
        }
        if server.settings.checksTraffic {
            let traffic = ClientTraffic(
                server.telemetry, routers: routers, sustain: thresholds.sustain, now: views.now)
            findings += trafficFindings(traffic, thresholds, now: views.now)
        }
        findings += operations.observe(
            views.runningOperations, after: thresholds.stuckAfter, now: views.now
        )
        .compactMap { views.stuckFinding(OperationID(rawValue: $0.id), idle: $0.idle) }
    }

    /// Call once a second on a standby.
    func standBy(_ server: ControllerServer) {
        let now = server.loop.now
        latency.standBy(server.telemetry.clientWindow(ClientTraffic.spanMax, now: now), now: now)
    }

    /// Keeps only the latency baseline.
    func standDown() {
        findings = []
        errors = ErrorRateCheck()
        tenants = NoisyTenantCheck()
        operations = StuckOperationCheck()
        missing = MissingTelemetryCheck()
    }

    func record(_ round: [ClientHeat], from router: ConnectionID, _ server: ControllerServer) {
        guard server.settings.checksTraffic, let controller = server.controller else { return }
        let thousandReads = Heat(reads: 1_000, writes: 0, bytes: 0, listed: 0).time
        let loads = round.map { client in
            let time = client.shards.reduce(UInt64(0)) { $0 &+ $1.heat.time }
            let table = client.shards.max { $0.heat.time < $1.heat.time }
                .flatMap { controller.shards[$0.shard] }.flatMap { controller.tables[$0.table] }
            return ClientLoads.Client(
                name: client.name, cost: time &* 1_000 / thousandReads,
                tables: table.map { [$0.name] } ?? [])
        }
        clients.record(loads, from: router.number, now: server.loop.now)
    }

    private func trafficFindings(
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

    private func daemonFindings(
        _ daemons: [DaemonName], _ server: ControllerServer, _ views: ClusterViews,
        _ thresholds: HealthThresholds
    ) -> [Finding] {
        let limits = LimitCheck(percent: thresholds.limitPercent)
        var found: [Finding?] = []
        var ages: [(daemon: Subject, age: Nanoseconds?)] = []
        var certificates = ownCertificates(server).map {
            (holder: Subject.controller(server.settings.core.name), validity: $0)
        }
        for daemon in daemons {
            let subject = Subject(daemon.kind == .node ? .node : .router, daemon.name)
            let sample = server.telemetry.latest(of: daemon, now: views.now)
            ages.append((subject, sample?.age))
            guard let sample, !sample.isStale else { continue }
            let report = sample.report
            found.append(
                limits.resources(
                    of: subject, connections: report.connections, descriptors: report.descriptors))
            if let validity = report.certificate { certificates.append((subject, validity)) }
        }
        found.append(missing.observe(ages, now: views.now))
        found.append(
            CertificateCheck.finding(
                certificates, before: thresholds.certificateBefore,
                now: Timestamp(milliseconds: views.wallClock)))
        return found.compactMap { $0 }
    }

    /// Controllers send no telemetry.
    private func ownCertificates(_ server: ControllerServer) -> [CertificateValidity] {
        var expiries = server.certificates?.latest ?? []
        if server.keyring.credentials.settings.files != nil {
            expiries.append(("daemon or ca", server.keyring.chainExpiry))
        }
        return expiries.filter { $0.seconds > 0 }.map {
            CertificateValidity(
                use: $0.use, expires: Timestamp(milliseconds: UInt64($0.seconds) * 1_000),
                isManaged: false)
        }
    }
}
