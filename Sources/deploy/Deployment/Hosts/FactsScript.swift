// The script that observes a host. It changes nothing.

import DeployCore
import KVBase

extension HostSession {
    /// Gathers the facts of the host in one round trip.
    public func facts(_ query: HostQuery = HostQuery()) throws(DeployError) -> HostFacts {
        try observe(FactsScript.script(query))
    }

    /// Returns only the state of the systemd units `names` and of all node units, which is cheap enough to poll.
    public func units(_ names: [String]) throws(DeployError) -> [String: UnitFacts] {
        try observe(Script(lines: [FactsScript.system, FactsScript.units(names)])).units
    }

    /// Returns facts that describe only the operating system.
    func systemFacts() throws(DeployError) -> HostFacts { try observe(FactsScript.system) }

    private func observe(_ script: Script) throws(DeployError) -> HostFacts {
        let output = try require("inspect the host", script, timeout: .seconds(120))
        return try FactsParser.parse(output, host: name)
    }
}

/// Prints records for `FactsParser`: a field count, a type and the fields, each terminated by NUL.
///
/// A failed observation fails the script, because a plan would take a missing record for a missing file
/// or a stopped unit.
private enum FactsScript {
    static func script(_ query: HostQuery) -> Script {
        Script(lines: [
            system, packages(query.packages), units(query.units), files(query.files),
            directories(query.directories), listeners,
        ])
    }

    /// The script part that reports the operating system. It must run first: the others use its `emit` and `$systemd`.
    static let system: Script = #"""
        shopt -s nullglob
        emit() { printf '%s\0' "$#" "$@"; }
        [ ! -r /etc/os-release ] || . /etc/os-release
        systemd=
        [ ! -d /run/systemd/system ] || read -r _ systemd _ <<<"$(systemctl --version)"
        emit system "$(</proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)" \
            "${ID-}" "${VERSION_ID-}" "$(dpkg --print-architecture 2>/dev/null)" "$systemd" \
            "$(systemd-detect-virt --container 2>/dev/null)"
        """#

    private static func packages(_ names: [String]) -> Script {
        #"""
        while read -r status package version; do
            case $status in installed | triggers-*) emit package "$package" "$version" ;; esac
        done < <(dpkg-query -W -f '${db:Status-Status} ${Package} ${Version}\n' -- \#(names) 2>/dev/null)
        """#
    }

    static func units(_ names: [String]) -> Script {
        #"""
        if [ -n "$systemd" ]; then
            enabled=(/etc/systemd/system/*.wants/kvnode@?*.service)
            shown=$(systemctl show -p Id,LoadState,ActiveState,UnitFileState,InvocationID,NRestarts \
                -p MainPID,NeedDaemonReload -- \#(names) 'kvnode@*.service' "${enabled[@]##*/}")
            declare -A unit=()
            while IFS== read -r key value; do
                if [ -n "$key" ]; then unit[$key]=$value; continue; fi
                replaced=no
                if [ "${unit[MainPID]-0}" != 0 ]; then
                    [[ $(readlink "/proc/${unit[MainPID]}/exe") != *' (deleted)' ]] || replaced=yes
                fi
                [ "${unit[LoadState]}/${unit[ActiveState]}" = not-found/inactive ] ||
                    emit unit "${unit[Id]}" "${unit[ActiveState]}" "${unit[UnitFileState]-}" \
                        "${unit[InvocationID]-}" "${unit[NRestarts]-0}" "$replaced" "${unit[NeedDaemonReload]-}"
                unit=()
            done <<<"$shown"$'\n'
            while read -r address socket _; do
                emit socket "${address##*:}" "$socket"
            done < <(systemctl list-sockets --no-legend --full)
        fi
        """#
    }

    private static func files(_ paths: [String]) -> Script {
        #"""
        declare -A seen=()
        written=()
        [ ! -d "$RK_STATE/files" ] ||
            mapfile -d '' written < <(find "$RK_STATE/files" -type f ! -name '.*.new' -printf '/%P\0')
        conffiles=$(dpkg-query -W -f '${Conffiles}\n' 2>/dev/null || true)
        for path in \#(paths) "${written[@]}" /etc/rangekeeper/*.ini \
            /etc/systemd/system/kv{node@*,router,controllerd}.*.d/*.conf \
            \#(HostPaths.credentials)/kv{node,router,controllerd}.*; do
            [ -f "$path" ] && [ -z "${seen[$path]-}" ] || continue
            seen[$path]=1
            digest=$(sha256sum <"$path")
            attributes=$(stat -L -c '%a %U:%G %s' "$path")
            read -r mode owner size <<<"$attributes"
            origin=unmanaged text=-
            if [ -f "$RK_STATE/files$path" ]; then
                origin=edited
                [[ $(<"$RK_STATE/files$path") != *"${digest%% *}"* ]] || origin=deployed
            fi
            if [[ $origin != deployed && $conffiles == *" $path "* ]]; then
                [[ $conffiles != *" $path $(md5sum <"$path" | cut -c -32)"* ]] || origin=packaged
            fi
            if [[ $path != \#(HostPaths.credentials)/* ]] && ((size <= \#(FileFacts.textBytesMax))); then
                text=$(base64 -w 0 <"$path")
            fi
            emit file "$path" "$origin" "${digest%% *}" "$mode" "$owner" "$text"
        done
        for path in "$RK_STATE"/state/*; do
            text=$(base64 -w 0 <"$path")
            emit state "${path##*/}" "$text"
        done
        """#
    }

    /// Returns the script that reports each directory's state and file system, and the unmounted entries of /etc/fstab.
    /// A directory that root cannot list, as on NFS with root squashing, counts as not empty.
    private static func directories(_ paths: [String]) -> Script {
        #"""
        for path in \#(paths); do
            base=$path kind=missing entry= owner=
            until [ -d "$base" ]; do
                [ ! -e "$base" ] && [ ! -L "$base" ] || kind=obstructed
                base=$(dirname "$base")
            done
            if [ "$base" = "$path" ]; then
                kind=directory owner=$(stat -L -c %U:%G "$path")
                entry=$(find -H "$path" -mindepth 1 -maxdepth 1 ! -name lost+found -printf x -quit || echo x)
            fi
            space=$(stat -f -c '%S %a %b' "$base")
            mount=$(findmnt -rn -o TARGET,MAJ:MIN,FSTYPE,OPTIONS -T "$base" | tail -n 1)
            read -r target device type options <<<"$mount"
            emit directory "$path" "$kind" "$entry" "$owner" "$(printf %b "$target")" "$device" "$type" \
                "${options%%,*}" $space
        done
        while read -r target; do
            printf -v target %b "${target%/}"
            [[ $target != /* ]] || findmnt -M "$target" >/dev/null || emit unmounted "$target"
        done < <(findmnt --fstab -rn -o TARGET 2>/dev/null)
        """#
    }

    /// Lists the listening TCP sockets (state 0A) from `/proc`, since minimal systems lack `ss`.
    private static let listeners: Script = #"""
        sockets=(-false)
        while read -r _ address _ _ _ _ _ _ _ inode _; do
            emit listener "$address" "$inode"
            sockets+=(-o -lname "socket:?$inode?")
        done < <(grep -hs ':0000 0A ' /proc/net/tcp /proc/net/tcp6)
        while IFS=/ read -r _ _ pid _ link; do
            [ "$pid" = 1 ] || emit holder "${link//[^0-9]/}" "$(cat "/proc/$pid/comm")" \
                "$(grep -o '[^/]*\.service' "/proc/$pid/cgroup" | tail -n 1)"
        done < <(find /proc/[0-9]*/fd -maxdepth 1 \( "${sockets[@]}" \) -printf '%h/%l\n' 2>/dev/null)
        """#
}
