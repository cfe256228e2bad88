// Reads the top level of a topology file.
import DeployCore
import KVBase

struct TopologyDecoder {
    let reader: FieldReader
    /// The directory of the topology file: empty, or with a trailing slash.
    let directory: String
    let home: String?

    private static let hostsMax = 1_000

    /// Decodes the file. The result is meaningful only if `reader` has found no problems.
    func topology(_ root: YAMLNode) -> Topology {
        let file = Field(key: "topology", line: root.line, node: root)
        let fields = reader.fields(
            file, required: ["name", "hosts", "controllers"],
            optional: [
                "packages", "version", "admin", "backup", "settings", "prometheus", "alertmanager",
                "haproxy",
            ])
        let declinesBackup =
            if case .scalar("none") = fields["backup"]?.node.value { true } else { false }
        let backupSection = declinesBackup ? nil : withoutDenial(fields["backup"])
        let settings = SettingsDecoder(reader: reader, hasBackup: backupSection != nil)
        let sections = reader.fields(
            fields["settings"], optional: ["cluster"] + SettingsDecoder.roles)
        let inherited = DaemonRole.allCases.map { ($0, settings.daemon($0, sections[$0.rawValue])) }
        let decoder = HostDecoder(
            reader: reader, settings: settings,
            inherited: Dictionary(uniqueKeysWithValues: inherited))
        let hosts = hosts(fields, decoder)
        let names = hosts.map(\.host.name)

        var topology = Topology(
            name: reader.text(fields["name"], .name) ?? "", packages: packages(fields, in: file),
            hosts: hosts.map(\.host))
        topology.admin = reader.text(fields["admin"], .user)
        topology.clusterSettings = settings.runtime(sections["cluster"])
        topology.backup = backup(backupSection, settings)
        topology.declinesBackup = declinesBackup
        topology.prometheus = prometheus(fields["prometheus"], hosts: names)
        topology.alertmanager = AlertmanagerDecoder(reader: reader, secret: secret).alertmanager(
            fields["alertmanager"], hosts: names, defaultHost: topology.prometheus?.host)
        if let field = fields["alertmanager"], fields["prometheus"] == nil {
            reader.report(.missing, field, "`prometheus` is required, because it raises the alerts")
        }
        topology.haproxy = haproxy(fields["haproxy"], hosts: names)
        ConsistencyCheck(reader: reader, topology: topology, sections: fields).run(hosts)
        return topology
    }

    private func hosts(_ sections: [String: Field], _ decoder: HostDecoder) -> [(
        host: Topology.Host, line: Int
    )] {
        let entries = reader.elements(sections["hosts"], max: Self.hostsMax).map { entry in
            let fields = reader.fields(
                entry, required: ["name", "address"], optional: HostDecoder.optionalKeys)
            return (name: reader.text(fields["name"], .name), fields: fields, line: entry.line)
        }
        // Invalid names count too: they have been reported once.
        let names = entries.compactMap { reader.text($0.fields["name"]) }
        let listed = reader.unique(reader.elements(sections["controllers"], max: Self.hostsMax)) {
            reader.reference($0, to: "host", among: names)
        }
        let controllers = Set(listed.compactMap { reader.text($0) })
        return entries.compactMap { name, fields, line in
            let host = decoder.host(
                name ?? "the host", fields, isController: name.map(controllers.contains) ?? true)
            return name == nil ? nil : (host, line)
        }
    }

    private func packages(_ fields: [String: Field], in file: Field) -> Topology.PackageSource {
        if let version = fields["version"] {
            if fields["packages"] != nil {
                reader.report(.conflict, version, "cannot be combined with `packages`")
            }
            return .version(reader.text(version, .version) ?? "")
        }
        if fields["packages"] == nil, file.node.isMapping {
            reader.report(
                .missing, file, "`packages` (a directory of .deb files) or `version` is required")
        }
        return .directory(localPath(fields["packages"]) ?? "")
    }

    /// Returns the `backup` field, unless its value is another way to say that there is no backup. That is reported.
    private func withoutDenial(_ field: Field?) -> Field? {
        guard let field, case .scalar(let text) = field.node.value,
            ["", "none", "false", "no", "off"].contains(text.lowercased())
        else { return field }
        reader.report(.invalid, field, FieldReader.backupAdvice)
        return nil
    }

    private func backup(_ field: Field?, _ settings: SettingsDecoder) -> Topology.Backup? {
        let fields = reader.fields(
            field, required: ["to"], optional: ["credentials", "key"], allowsShorthand: true)
        let (credentials, key) = (secret(fields["credentials"]), secret(fields["key"]))
        guard let destination = settings.destination(fields["to"]) else { return nil }
        let backup = Topology.Backup(destination: destination, credentials: credentials, key: key)
        if backup.directory != nil, let field = fields["credentials"] {
            reader.report(.conflict, field, "only an s3:// destination takes credentials")
        }
        return backup
    }

    private func prometheus(_ field: Field?, hosts: [String]) -> Topology.Prometheus? {
        let fields = reader.fields(
            field, required: ["host"], optional: ["port", "alertmanagers", "token"],
            allowsShorthand: true)
        let host = reader.reference(fields["host"], to: "host", among: hosts)
        var prometheus = Topology.Prometheus(
            host: host ?? "", port: reader.port(fields["port"]) ?? Topology.Prometheus.defaultPort)
        prometheus.token = secret(fields["token"])
        prometheus.alertmanagers = reader.elements(fields["alertmanagers"], max: 16)
            .compactMap { reader.text($0, .endpoint) }.compactMap { try? SocketAddress.parse($0) }
        return host == nil ? nil : prometheus
    }

    private func haproxy(_ field: Field?, hosts: [String]) -> Topology.HAProxy? {
        let fields = reader.fields(
            field, required: ["host"], optional: ["port"], allowsShorthand: true)
        let port = reader.port(fields["port"]) ?? Topology.HAProxy.defaultPort
        return reader.reference(fields["host"], to: "host", among: hosts).map {
            Topology.HAProxy(host: $0, port: port)
        }
    }

    private func secret(_ field: Field?) -> Topology.SecretSource? {
        guard let field else { return nil }
        if case .mapping(let entries) = field.node.value, entries.count == 1 {
            if entries[0].key == "file" { return localPath(entries[0]).map { .file($0) } }
            if entries[0].key == "env" {
                return reader.text(entries[0], .variable).map { .environment($0) }
            }
        }
        reader.report(
            .secret, field,
            "write {file: PATH} or {env: VARIABLE}; secrets do not belong in this file")
        return nil
    }

    /// Resolves a path on the operator's machine, relative to the topology file or to `~`.
    private func localPath(_ field: Field?) -> String? {
        guard let path = reader.text(field) else { return nil }
        if path.hasPrefix("~/"), let home { return home + path.dropFirst() }
        return path.hasPrefix("/") ? path : directory + path
    }
}
