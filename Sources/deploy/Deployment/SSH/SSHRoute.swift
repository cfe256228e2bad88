// Finds the hosts that share a jump host.

import KVBase
import Threads

/// Hosts that ssh reaches through the same jump host or proxy command, or one host that it reaches directly.
///
/// A jump host bans an address after a few failed logins, as OpenSSH does by default since 9.8. The hosts of a route are
/// therefore tried one at a time, until an attempt shows that logins at the jump host do not fail.
struct SSHRoute {
    private var untried: ArraySlice<SSHTarget>
    /// Whether the remaining hosts may be tried in parallel.
    private var isOpen = false

    /// Groups `targets` by their route, according to ssh's own reading of its configuration.
    static func routes(to targets: [SSHTarget], options: SSHOptions) -> [SSHRoute] {
        guard targets.count > 1 else { return [SSHRoute(untried: targets[...])] }
        let proxies = inParallel(targets, atOnce: options.parallelism) { proxy(of: $0, options) }
        var routes: [SSHRoute] = []
        var positions: [String: Int] = [:]
        for (target, proxy) in zip(targets, proxies) {
            if let proxy, let position = positions[proxy] {
                routes[position].untried.append(target)
            } else {
                if let proxy { positions[proxy] = routes.count }
                routes.append(SSHRoute(untried: [target]))
            }
        }
        return routes
    }

    /// Returns whether ssh's standard error shows that a jump host refused the login, rather than the host behind it.
    /// The exit status is 255 in both cases, but only a jump host's refusal closes the connection before the target's
    /// SSH greeting.
    static func isRefusedByJumpHost(_ diagnostics: String) -> Bool {
        let refusals = [
            "Permission denied (", "Host key verification failed",
            "Too many authentication failures",
        ]
        let closures = ["exchange_identification", "Connection closed by UNKNOWN"]
        return [refusals, closures].allSatisfy { $0.contains { diagnostics.contains($0) } }
    }

    mutating func open() { isOpen = true }

    /// Removes and returns the hosts to try next: a single host until `open` has been called, and then all that remain.
    mutating func takeNext() -> [SSHTarget] {
        isOpen ? takeAll() : untried.popFirst().map { [$0] } ?? []
    }

    mutating func takeAll() -> [SSHTarget] {
        defer { untried = [] }
        return Array(untried)
    }

    /// Returns the target's `ProxyJump` or `ProxyCommand` setting, or nil if it has none or ssh does not tell.
    private static func proxy(of target: SSHTarget, _ options: SSHOptions) -> String? {
        guard let process = try? SSHProcess(options.configurationQuery(for: target), prompts: false)
        else { return nil }
        defer { process.close(waiting: .seconds(1)) }
        let deadline = Instant.monotonic + .seconds(UInt64(options.connectSeconds))
        var proxy: String?
        while let line = try? process.readLine(by: deadline) {
            if ["proxyjump", "proxycommand"].contains(line.prefix { $0 != " " }) { proxy = line }
        }
        return proxy
    }
}
