// Runs apt on a host on which other programs, such as unattended-upgrades, may be using it.

import DeployCore
import KVBase
import Threads

struct Apt {
    /// The exit status (`EX_TEMPFAIL`) of a script that found one of apt's locks taken. The script's output then names
    /// the process that holds the lock.
    private static let locked = 75
    private static let timeout = Nanoseconds.seconds(1_800)

    /// Defines `unlocked`, which ends the script if another process has a lock of dpkg, the package lists or the
    /// download cache. apt itself can wait only for dpkg's, and does so silently.
    private static let lockTest: Script = #"""
        unlocked() {
            local pid command
            read -r pid command _ < <(lslocks --noheadings --raw --output PID,COMMAND,PATH |
                grep -E ' /var/(lib/dpkg/lock(-frontend)?|lib/apt/lists/lock|cache/apt/archives/lock)$') || return 0
            echo "$command (process $pid)"
            exit \#(locked)
        }
        """#

    /// The shell functions that scripts passed to `run` may use. `apt_install` first completes an interrupted dpkg run.
    /// needrestart is suspended, so that it restarts no daemons.
    ///
    /// `with_current_lists` refreshes the package lists only if its command fails, and then repeats the command less
    /// quietly, so that apt names missing dependencies. A failed refresh is an error only if the command fails again,
    /// because one broken source need not affect these packages.
    private static let definitions: Script = #"""
        export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 APT_LISTCHANGES_FRONTEND=none
        apt() {
            unlocked
            apt-get -qq -o DPkg::Lock::Timeout=10 -o APT::Sandbox::User=root -o Dpkg::Use-Pty=0 "$@" >&2 ||
                { unlocked; return 1; }
        }
        is_interrupted() {
            [ -n "$(ls -A /var/lib/dpkg/updates)" ] || grep -qE '^Status: .* (half-|unpacked)' /var/lib/dpkg/status
        }
        repair() {
            is_interrupted || return 0
            unlocked
            dpkg --force-confdef --force-confold "$@" >&2 || true
        }
        with_current_lists() {
            local log=$RK_SESSION/apt-update is_current=true
            "$@" && return
            apt update -o APT::Update::Error-Mode=any 2>"$log" || is_current=false
            "$1" -q=1 "${@:2}" && return
            "$is_current" || { echo 'apt-get update has failed, which may be the cause:'; tail -n 3 "$log"; } >&2
            return 1
        }
        install_once() {
            repair --configure -a
            apt install --yes --fix-broken --no-remove --no-install-recommends \
                -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$@"
        }
        apt_install() { with_current_lists install_once "$@"; }
        apt_download() { with_current_lists apt download "$@"; }
        unlocked
        """#

    let session: HostSession
    /// How long to wait for the locks in total. It allows for an unattended upgrade of a new machine.
    var lockWaitMax = Nanoseconds.seconds(900)

    /// Runs a script that may use `apt_install`, `apt_download`, `repair` and `is_interrupted`. The script starts over
    /// whenever it has had to wait for a lock, so it must be idempotent.
    func run(_ action: String, _ script: Script) throws(DeployError) {
        let script = Script(lines: [Self.lockTest, Self.definitions, script])
        do throws(DeployError) {
            var result = try session.run(script, timeout: Self.timeout)
            let deadline = Instant.monotonic + lockWaitMax
            while result.status == Self.locked {
                try wait(for: result.text, until: deadline)
                result = try session.run(script, timeout: Self.timeout)
            }
            guard result.status == 0 else { throw DeployError(.failed, result.cause) }
        } catch {
            throw DeployError(error.kind, host: session.name, "cannot \(action): \(error.message)")
        }
    }

    /// Waits until apt's locks on the host are free, and throws `timeout` at `deadline`. It polls from the operator's
    /// machine, so that no script is left waiting on the host if kvctl is interrupted.
    private func wait(for holder: String, until deadline: Instant) throws(DeployError) {
        try session.progress.step(session.name, "waiting for \(holder) to release apt's lock") {
            () throws(DeployError) in
            while Instant.monotonic < deadline {
                let result = try session.run(Script(lines: [Self.lockTest, "sleep 1; unlocked"]))
                guard result.status == Self.locked else { return }
            }
            throw DeployError(
                .timeout,
                "waited \(lockWaitMax.wholeSeconds) s for apt's lock, which \(holder) holds")
        }
    }
}
