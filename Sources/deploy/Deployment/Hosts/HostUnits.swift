// Controls systemd units on a host.

import DeployCore
import KVBase

public enum UnitAction: String, Sendable {
    case start, stop, restart, reload, enable, disable

    fileprivate var completes: [PendingAction] {
        switch self {
        case .stop, .restart: PendingAction.allCases
        case .reload: [.reload]
        case .start, .enable, .disable: []
        }
    }
}

extension SystemFacts {
    /// The boot ID of the machine on which this process runs, or nil if it cannot be read.
    public static var localBootID: String? {
        (try? HostSession.contents(of: HostSession.bootIDPath)).map {
            String(decoding: $0.prefix { $0 != 0x0A }, as: UTF8.self)
        }
    }
}

extension HostSession {
    fileprivate static let bootIDPath = "/proc/sys/kernel/random/boot_id"

    /// Runs `systemctl`, waits for its job, and clears the units' `PendingAction` markers that the action fulfills. An
    /// error quotes what the units logged meanwhile. The default timeout allows for a node that replays a long log.
    public func systemctl(
        _ action: UnitAction, _ units: [String], timeout: Nanoseconds = .seconds(600)
    ) throws(DeployError) {
        guard !units.isEmpty else { return }
        func clear(_ pending: [PendingAction], _ unit: String) -> Script {
            Script(lines: pending.map { "rm -f \"$RK_STATE\"/state/\($0.stateKey(unit))" })
        }
        // Starting a unit that is already running applies no new settings, so its pending actions stay.
        let before = (action == .start ? units : []).map { unit -> Script in
            "[[ $(systemctl show -P SubState -- \(unit)) != @(dead|failed|auto-restart) ]] || { \(clear(PendingAction.allCases, unit)); }"
        }
        // A unit that has hit its start limit refuses to start even after the cause is fixed.
        let reset: Script =
            [.start, .restart].contains(action)
            ? "systemctl reset-failed -- \(units) 2>/dev/null || true" : ""
        try require(
            "\(action.rawValue) \(units.joined(separator: ", "))",
            """
            began=$EPOCHREALTIME
            \(reset)
            \(Script(lines: before))
            if answer=$(systemctl --no-ask-password \(action.rawValue) -- \(units) 2>&1); then
                \(Script(lines: units.map { clear(action.completes, $0) }))
                exit
            fi
            exec >&2
            head -n 1 <<<"$answer"
            journalctl --sync || true
            journalctl -q --no-pager -o cat -n 10 --since "@$began" \(units.map { "--unit=" + $0 })
            exit 1
            """, timeout: timeout)
    }

    /// Asks the host to reboot. A lost connection is not an error, because the host may close it before answering. Only
    /// a new boot ID shows that the reboot has happened.
    func reboot() throws(DeployError) {
        do throws(DeployError) {
            try require("reboot", "systemctl --no-ask-password --no-block reboot")
        } catch {
            if isConnected { throw error }
        }
    }

    func bootID() throws(DeployError) -> String {
        try require("read the boot ID", "cat \(Self.bootIDPath)")
    }

    public func reloadSystemd() throws(DeployError) {
        try require("reload systemd", "systemctl daemon-reload", timeout: .seconds(120))
    }
}
