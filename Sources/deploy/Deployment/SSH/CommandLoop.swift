/// The bash loop that runs on a host for the length of an SSH session, and executes the scripts that kvctl sends.
///
/// A request is the line `SECONDS SCRIPT_BYTES INPUT_BYTES`, the script and its input. An empty line is a heartbeat. A
/// response is the line `STATUS TIMED_OUT OUTPUT_BYTES ERROR_BYTES` and both streams. A script starts only once its
/// request has arrived in full, and writes to files, so losing the connection never truncates its input or interrupts
/// it.
enum CommandLoop {
    /// The size limit of a script's input. Requests and responses are buffered in the host's `/run`, which is memory.
    static let inputBytesMax = 16 << 20
    static let outputBytesMax = 64 << 20
    static let errorBytesMax = 16 << 10
    /// The time between SIGTERM and SIGKILL for a script that has timed out.
    static let killSeconds: UInt64 = 5

    /// Ends the processes listed in `$RK_SESSION/background`, and waits up to 5 s for each.
    static let stopBackground: Script = """
        for pid in $(cat "$RK_SESSION/background" 2>/dev/null); do
            grep -qszxF "RK_SESSION=$RK_SESSION" "/proc/$pid/environ" && kill "$pid" || continue
            for _ in {1..250}; do [ -e "/proc/$pid/exe" ] || break; sleep 0.02; done
        done
        rm -f "$RK_SESSION/background"
        """

    /// Returns the loop's source, which prints `marker` once it is ready. Descriptor 9 is the lock file, `$RK_LOCK`.
    /// `$RK_SESSION/disconnected` appears if kvctl leaves during a script. Background processes end before unlocking.
    static func script(marker: String, options: SSHOptions) -> Script {
        """
        receive() {
            if [ "$1" = 0 ]; then : >"$2"; return; fi
            timeout --foreground \(options.idleSeconds) head -c "$1" >"$2" && [ "$(stat -c %s "$2")" = "$1" ]
        }
        finish() {
            \(stopBackground)
            rm -rf "$RK_SESSION"
        }
        serve() {
            unset BASH_ENV CDPATH "${!KVCTL_@}"
            export LC_ALL=C PATH=$PATH:/usr/sbin:/usr/bin:/sbin:/bin RK_SESSION
            export RK_STATE=\(options.stateDirectory) RK_LOCK=\(options.runtimeDirectory)/rangekeeper-deploy.lock
            umask 077
            RK_SESSION=$(mktemp -d \(options.runtimeDirectory)/rangekeeper-deploy.XXXXXXXX) || return
            trap finish EXIT
            trap : HUP PIPE
            cd "$RK_SESSION" && exec 9>>"$RK_LOCK" || return
            echo \(marker)
            while read -r -t \(options.idleSeconds) seconds script_bytes input_bytes; do
                [ -n "$seconds" ] || continue
                receive "$script_bytes" script && receive "$input_bytes" input || return
                { read -r; : >disconnected; } <&0 9>&- &
                began=$SECONDS
                {
                    (cd / && umask 022 && exec timeout -k \(killSeconds) "$seconds" \\
                        bash --norc -euo pipefail "$RK_SESSION/script") <input >output 2>errors
                    status=$?
                    kill -KILL $!
                    wait $!
                } 2>/dev/null
                late=$(((status == 124 || status == 137) && SECONDS - began >= seconds))
                set -- $(stat -c %s output errors)
                kept=$(($2 < \(errorBytesMax) ? $2 : \(errorBytesMax)))
                echo "$status $late $1 $kept" || return
                [ "$1" = 0 ] || timeout --foreground \(options.idleSeconds) head -c "$1" output || return
                [ "$2" = 0 ] || tail -c "$kept" errors || return
                rm -f script input output errors
            done
        }
        serve; exit
        """
    }
}
