import DeployCore
import KVBase
import Testing

@testable import Deployment

@Suite struct HostDiagnosticsTests {
    private static let journal = "hosts/a/kvrouter.service.log"

    let hosts: LocalHosts

    init() throws {
        hosts = try LocalHosts()
        for program in ["systemctl", "timedatectl"] { try hosts.install(program, ":") }
        try hosts.write("b.rc", "exit 255")
    }

    private func collect(_ adjust: (inout HostDiagnostics) -> Void = { _ in })
        -> [String: Result<String, DeployError>]
    {
        let topology = Topology(
            name: "shop", packages: .version("0.5.0"),
            hosts: ["a", "b"].map {
                .init(name: $0, address: $0, daemons: [.init(role: .router, name: "router-\($0)")])
            })
        var diagnostics = HostDiagnostics()
        diagnostics.credentials = hosts.root
        adjust(&diagnostics)
        let items = diagnostics.collect(topology, hosts.fleet(["a", "b"]))
        return Dictionary(uniqueKeysWithValues: items.map { ($0.name, $0.content) })
    }

    @Test func secretsAreMaskedAndUnreachableHostsAreListed() throws {
        try hosts.write("kvrouter.auth.password", "open.*sesame\n")
        try hosts.write("kvnode.backup", "[default]\naws_secret_access_key = abc/DEF+123=\n")
        try hosts.install(
            "journalctl",
            "echo 'x open.*sesame,open.*sesame abc/DEF+123= smtp://u:pw@mail https://hooks.example/T0/k y'"
        )
        let files = collect()
        #expect(
            try files[Self.journal]?.get()
                == "x (secret),(secret) (secret) smtp://(secret)@mail https://hooks.example/(omitted) y\n"
        )
        #expect(try files["hosts/a/system.txt"]?.get().contains("MemTotal") == true)
        #expect(throws: DeployError.self) { try files["hosts/b"]?.get() }
    }

    @Test func sizeAndTimeAreBounded() throws {
        try hosts.install("journalctl", "seq 100000")
        // Two hosts with three files each.
        let text = try #require(try collect { $0.totalBytesMax = 6_000 }[Self.journal]?.get())
        #expect(text.utf8.count == 1_000 && text.hasSuffix("\n100000\n"))
        let late = collect { $0.timeMax = .zero }[Self.journal]
        #expect(#expect(throws: DeployError.self) { try late?.get() }?.kind == .timeout)
    }

    @Test func aFailedJournalLeavesTheFacts() throws {
        try hosts.install("journalctl", "exit 1")
        let files = collect()
        #expect(throws: DeployError.self) { try files[Self.journal]?.get() }
        #expect(try files["hosts/a/system.txt"]?.get() != nil)
    }
}
