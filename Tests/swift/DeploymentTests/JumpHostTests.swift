import DeployCore
import Testing

@testable import Deployment

/// The hosts `b` to `e` are behind one jump host, and `a` is reached directly.
@Suite struct JumpHostTests {
    private static let all = ["a", "b", "c", "d", "e"]
    private static let closed = "echo 'Connection closed by UNKNOWN port 65535' >&2"
    private static let denied = "echo 'anna@somewhere: Permission denied (publickey).' >&2"

    let hosts: LocalHosts

    init() throws {
        hosts = try LocalHosts()
        for host in Self.all.dropFirst() { try hosts.write("\(host).config", "proxyjump gate\n") }
    }

    private var failedLogins: Int { hosts.read("failures")?.count ?? 0 }

    /// Makes the jump host refuse the logins for which the shell `condition` holds.
    private func refuse(if condition: String, saying complaint: String = denied) throws {
        for host in Self.all.dropFirst() {
            try hosts.write(
                "\(host).rc",
                "if \(condition); then echo >>\(hosts.root)/failures; \(complaint); \(Self.closed); exit 255; fi"
            )
        }
    }

    /// With `ControlPersist`, ssh discards the jump host's complaint.
    @Test(arguments: [denied, ":"]) func aKeyWithAPassphraseFailsOnce(complaint: String) throws {
        try refuse(if: "[[ $flags = *BatchMode=yes* ]]", saying: complaint)
        #expect(hosts.fleet(Self.all) { $0.mayPrompt = true }.reachable == Self.all)
        #expect(failedLogins == 1)
    }

    @Test(arguments: [false, true]) func aRefusalSkipsTheOtherHostsBehindIt(mayPrompt: Bool) throws
    {
        try refuse(if: "true")
        let fleet = hosts.fleet(Self.all) { $0.mayPrompt = mayPrompt }
        #expect(fleet.reachable == ["a"])
        #expect(fleet.failures.values.map(\.kind) == Array(repeating: .unreachable, count: 4))
        #expect(failedLogins == (mayPrompt ? 2 : 1))
    }

    @Test(arguments: [false, true], [closed, denied])
    func faultsOfTheFirstHostsHideNoOthers(mayPrompt: Bool, complaint: String) throws {
        for host in ["b", "c", "d"] { try hosts.write("\(host).rc", "\(complaint); exit 255") }
        #expect(hosts.fleet(Self.all) { $0.mayPrompt = mayPrompt }.reachable == ["a", "e"])
    }

    @Test func afterOneLoginTheOthersAreParallel() throws {
        for (host, other) in [("c", "e"), ("e", "c")] {
            try hosts.write(
                "\(host).rc", "until [ -e \(hosts.root)/\(other)/pid ]; do sleep 0.05; done")
        }
        #expect(hosts.fleet(Self.all).reachable == Self.all)
    }
}
