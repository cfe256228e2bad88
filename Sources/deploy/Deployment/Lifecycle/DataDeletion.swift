// Inspects and deletes a cluster's data and backup on a host, without following a link or entering another mount.

import DeployCore
import KVBase

extension HostSession {
    private static let deletionTime = Nanoseconds.seconds(3_600)

    /// Defines `survey PATH PATTERN...`, which enters the directory, and fails if there is none. It sets `found` to the
    /// matching entries in the order of the patterns, and `barrier` to a link or mount point in the way, if any. Later
    /// commands use relative names, so renaming a parent cannot redirect them.
    private static let survey: Script = #"""
        shopt -s nullglob dotglob
        survey() {
            local path=$1 pattern entry mount mounts
            shift
            found=() barrier=
            [ -d "$path" ] || return 1
            cd -P -- "$path" || exit
            [ "$PWD" = "$path" ] || barrier=$path
            for pattern; do
                for entry in $pattern.tmp $pattern; do
                    [ ! -e "./$entry" ] && [ ! -L "./$entry" ] || found+=("./$entry")
                done
            done
            mounts=$(findmnt -rn -o TARGET) || exit
            while read -r mount; do
                printf -v mount %b "$mount"
                [[ $mount == "$PWD"/* ]] || continue
                for entry in "${found[@]}"; do
                    [[ $mount/ != "$PWD/${entry#./}"/* ]] || barrier=$mount
                done
            done <<<"$mounts"
            for entry in "${found[@]}"; do
                [ ! -L "$entry" ] || [ ! -d "$entry" ] || barrier=$PWD/${entry#./}
            done
        }
        refuse_barrier() {
            [ -z "$barrier" ] || [ ${#found[@]} = 0 ] ||
                { echo "$barrier is a symbolic link or another mount" >&2; exit 1; }
        }
        """#

    func inspect(_ directories: [DataDirectory]) throws(DeployError) -> [String: DataDirectory
        .Facts]
    {
        // A node's identity file is text. A controller's has the ID after 8 bytes, in little-endian order.
        let lines = directories.map { directory -> Script in
            #"""
            id=
            if survey \#(directory.path) \#(directory.entries); then
                [ ! -f identity ] || id=$(sed -n 's/^cluster //p' identity)
                [ ! -f quorum/identity ] || id=$(od -An -tx8 --endian=little -j 8 -N 8 quorum/identity)
            fi
            printf '%s\0' "${id// /}" ${#found[@]} "$barrier"
            """#
        }
        let fields = try require(
            "inspect the data directories", Script(lines: [Self.survey] + lines)
        )
        .split(separator: "\0", omittingEmptySubsequences: false).map(String.init)
        guard fields.count == 3 * directories.count + 1 else {
            throw DeployError(
                .failed, host: name, "cannot decode the state of the data directories")
        }
        var facts: [String: DataDirectory.Facts] = [:]
        for (index, directory) in directories.enumerated() {
            let (id, count, barrier) = (
                fields[3 * index], fields[3 * index + 1], fields[3 * index + 2]
            )
            facts[directory.path] = DataDirectory.Facts(
                clusterID: id.isEmpty ? nil : id, hasData: count != "0",
                barrier: barrier.isEmpty ? nil : barrier)
        }
        return facts
    }

    /// Deletes the files and subdirectories that match `directory.entries`, and returns the names of the entries that
    /// remain. The directory itself stays.
    func deleteData(in directory: DataDirectory) throws(DeployError) -> [String] {
        try require(
            "delete the data in \(directory.path)",
            #"""
            \#(Self.survey)
            survey \#(directory.path) \#(directory.entries) || exit 0
            refuse_barrier
            for entry in "${found[@]}"; do rm -rf --one-file-system -- "$entry"; done
            for entry in *; do [ "$entry" = lost+found ] || printf '%s\0' "$entry"; done
            """#, timeout: Self.deletionTime
        ).split(separator: "\0").map(String.init)
    }

    /// Deletes one cluster's objects from a backup directory. A data object has the cluster's ID in its name, and a
    /// metadata object after 9 bytes of its header.
    func deleteBackup(in destination: String, of clusterID: String) throws(DeployError) {
        let path = DataDirectory(host: name, path: destination, entries: []).path
        let deletion: Script = #"""
            \#(Self.survey)
            if survey \#(path + "/data") \#(clusterID + "-[a-z]-*"); then
                refuse_barrier
                printf '%s\0' "${found[@]}" | xargs -0 rm -f --
            fi
            survey \#(path + "/metadata") 'log-*.rkb*' 'snapshot-*.rkb*' || exit 0
            refuse_barrier
            for entry in "${found[@]}"; do
                [ -f "$entry" ] && [ ! -L "$entry" ] || continue
                id=$(od -An -tx8 --endian=little -j 9 -N 8 "$entry" 2>/dev/null) || continue
                [ "${id// /}" != \#(clusterID) ] || rm -f -- "$entry"
            done
            """#
        // An NFS server may deny root what it allows the directory's owner.
        try require(
            "delete the backup in \(path)",
            #"""
            [ -d \#(path) ] || exit 0
            owner=()
            [ -w \#(path) ] || owner=(setpriv --clear-groups $(stat -L -c '--reuid=%u --regid=%g' \#(path)))
            "${owner[@]}" bash --norc -euo pipefail -c \#(deletion.source)
            """#, timeout: Self.deletionTime)
    }

    /// Removes files that a deployment has written, and the drop-in directories that this empties.
    func removeDeployed(_ paths: [String]) throws(DeployError) {
        try require(
            "remove its files",
            #"""
            for path in \#(paths); do
                rm -f -- "$path" "$RK_STATE/files$path"
                [[ $path != /etc/systemd/system/*.d/* ]] || rmdir -- "${path%/*}" 2>/dev/null || true
            done
            """#)
        if paths.contains(where: { $0.hasPrefix("/etc/systemd/") }) { try reloadSystemd() }
    }
}
