// Runs programs on a host as the daemons' user, since root's access to a shared directory differs from theirs.

import DeployCore
import KVBase

enum ServiceUser {
    /// Shell definitions for running commands as the service user. They set `$uid`, and the array `as_service` to put
    /// before a command. Until the packages have created the user, `$uid` is empty and commands run as root.
    ///
    /// `share FLAG [PATH...]` reads a secret from the next line of input, or else from the first existing path. It adds
    /// FLAG to the array `secrets`, with the name of a descriptor that only the script's children can read.
    static let definitions: Script = """
        uid=$(getent passwd rangekeeper | cut -d: -f3 || true) as_service=(env) secrets=()
        [ -z "$uid" ] || as_service=(setpriv --reuid rangekeeper --regid rangekeeper --init-groups
            --reset-env env LC_ALL=C)
        share() {
            local flag=$1 file=$RK_SESSION/secret content path descriptor
            read -r content
            for path in "${@:2}"; do
                [ -n "$content" ] || [ ! -f "$path" ] || content=$(base64 -w 0 <"$path")
            done
            [ -n "$content" ] || return 0
            (umask 077; printf %s "$content" | base64 -d >"$file")
            [ -z "$uid" ] || chown "$uid" "$file"
            exec {descriptor}<"$file"
            rm "$file"
            secrets+=("$flag" "/dev/fd/$descriptor")
        }
        """

    /// Returns the standard input for a script that calls the shell function `share` once per secret: one Base64 line
    /// for each, which is empty for nil.
    static func input(_ secrets: [Bytes?]) -> Bytes {
        var input = Bytes()
        for secret in secrets {
            Base64.append(secret ?? [], to: &input)
            input += "\n".utf8
        }
        return input
    }
}

extension HostSession {
    /// Creates the backup directory. The service user tries first, because an NFS server may deny root everything.
    func makeBackupDirectory(_ path: String) throws(DeployError) {
        let result = try run(
            """
            \(ServiceUser.definitions)
            [ -n "$uid" ] && "${as_service[@]}" sh -c 'mkdir -m 750 "$0" || [ -O "$0" ]' \(path)
            """)
        guard result.status != 0 else { return }
        try makeDirectory(path, mode: 0o750, owner: "rangekeeper:rangekeeper")
    }
}
