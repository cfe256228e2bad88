// Files, credentials, directories and stored values on a host. Every operation is idempotent.

import Cryptography
import DeployCore
import Glibc
import KVBase

extension HostSession {
    /// The size of each piece of an upload: small enough to arrive within the session's timeouts at 25 KB/s.
    private static let uploadChunkBytes = 2 << 20
    private static let uploadBytesMax = 1 << 30

    /// Defines the shell function `replace PATH MODE [OWNER [CHECK]]`, which writes its input to PATH atomically and
    /// durably. The temporary file has a fixed name, so that a repeated run replaces a leftover, and is hidden, so that
    /// no `*.conf` pattern matches it.
    private static let definitions: Script = """
        [ -d "$RK_STATE" ] || install -d -m 700 "$RK_STATE"
        replace() {
            local directory=${1%/*}/ new=${1%/*}/.${1##*/}.new
            [ -d "$directory" ] || mkdir -p "$directory"
            rm -f "$new"
            (umask 077; set -C; cat >"$new")
            chmod "$2" "$new"
            [ -z "${3-}" ] || chown -h -- "$3" "$new"
            [ -z "${4-}" ] || "$4"
            sync "$new"
            mv -fT "$new" "$1"
            sync "$directory"
        }
        """

    /// Returns the SHA-256 of the content in the form of `FileFacts.digest`.
    public static func digest(_ content: Bytes) -> String { HexText.encode(SHA256.digest(content)) }

    /// Atomically writes a file on the host, creating missing parent directories, and records its digest to detect
    /// later edits. The old and new digests are both on record during the replacement, so a crash never makes the file
    /// look edited. The script `validate` finds the new content at `$new`; if it fails, the old file stays and this
    /// throws.
    public func writeFile(
        _ path: String, _ content: Bytes, mode: Int = 0o644, owner: String = "root:root",
        validate: Script = "true"
    ) throws(DeployError) {
        let digest = Self.digest(content)
        try require(
            "write \(path)",
            """
            \(Self.definitions)
            record=$RK_STATE/files\(path)
            prepare() {
                new=$new bash --norc -euo pipefail -c \(validate.source) >&2 || { rm -f "$new"; exit 1; }
                { [ ! -f "$record" ] || cat "$record"; echo \(digest); } | sort -u | replace "$record" 600
            }
            replace \(path) \(String(mode, radix: 8)) \(owner) prepare
            echo \(digest) | replace "$record" 600
            """, input: content)
    }

    /// Returns the content of a file on the host, or nil if it does not exist.
    public func readFile(_ path: String) throws(DeployError) -> Bytes? {
        let missing = 10
        let result = try run("[ -e \(path) ] || exit \(missing); cat -- \(path)")
        guard result.status == 0 || result.status == missing else {
            throw DeployError(.failed, host: name, "cannot read \(path): \(result.cause)")
        }
        return result.status == 0 ? result.output : nil
    }

    public func removeFile(_ path: String) throws(DeployError) {
        try require("remove \(path)", "rm -f -- \(path); rm -f \"$RK_STATE\"/files\(path)")
    }

    public func writeCredential(_ name: String, _ secret: Bytes) throws(DeployError) {
        try require("create \(HostPaths.credentials)", "mkdir -p -m 700 \(HostPaths.credentials)")
        try writeFile(HostPaths.credential(name), secret, mode: 0o600)
    }

    /// Creates a directory and its parents. Sets the mode and owner of the directory itself, even if it already exists.
    ///
    /// Follows a symbolic link only in a directory that root alone can change. The service user owns
    /// `/var/lib/rangekeeper`, and could otherwise become the owner of any directory.
    public func makeDirectory(
        _ path: String, mode: Int = 0o755, owner: String = "root:root"
    ) throws(DeployError) {
        try require(
            "create \(path)",
            """
            for part in \(path.split(separator: "/").map { String($0) }); do
              next=${PWD%/}/$part trusted=$(find . -maxdepth 0 -uid "$EUID" ! -perm /022)
              mkdir -p "./$part"
              cd -P "./$part"
              [ -n "$trusted" ] || [ "$PWD" = "$next" ] || {
                echo "$next is a symbolic link that other users can change; name the real directory" >&2
                exit 1
              }
            done
            chmod \(String(mode, radix: 8)) .
            chown -- \(owner) .
            """)
    }

    /// Stores a value for `HostFacts.state`; nil removes it. `key` is a file name without a leading dot.
    public func setState(_ key: String, _ value: String?) throws(DeployError) {
        let path: Script = "\"$RK_STATE\"/state/\(key)"
        try require(
            "record \(key)",
            value == nil ? "rm -f \(path)" : "\(Self.definitions)\nreplace \(path) 600",
            input: Bytes((value ?? "").utf8))
    }

    /// Copies a large file, unless the host has it already. It appears at `path` only after its digest
    /// has been verified.
    public func upload(
        localFile: String, to path: String,
        progress: (_ sent: Int, _ total: Int) -> Void = { _, _ in }
    ) throws(DeployError) {
        let content = try Self.contents(of: localFile)
        let (action, partial) = ("upload \(localFile)", path + ".partial")
        let expected = Self.digest(content) + "  -"
        let existing = try require(
            action,
            """
            \(Self.definitions)
            mkdir -p "$(dirname \(path))"
            rm -f \(partial)
            [ ! -f \(path) ] || sha256sum <\(path)
            """)
        guard existing != expected else { return }
        for start in stride(from: 0, through: content.count, by: Self.uploadChunkBytes) {
            let chunk = Bytes(content[start...].prefix(Self.uploadChunkBytes))
            try require(action, "cat >>\(partial) || { rm -f \(partial); exit 1; }", input: chunk)
            progress(start + chunk.count, content.count)
        }
        try require(
            action,
            """
            [ "$(sha256sum <\(partial))" = \(expected) ] || { echo 'checksum mismatch' >&2; exit 1; }
            sync \(partial)
            mv -fT \(partial) \(path)
            """)
    }

    static func contents(of path: String) throws(DeployError) -> Bytes {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC)
        defer { if descriptor >= 0 { Glibc.close(descriptor) } }
        var (content, buffer) = (Bytes(), Bytes(repeating: 0, count: 1 << 20))
        while content.count <= uploadBytesMax {
            let count = descriptor < 0 ? -1 : read(descriptor, &buffer, buffer.count)
            guard count >= 0 else {
                throw DeployError(
                    .failed, "cannot read \(path): \(String(cString: strerror(errno)))")
            }
            if count == 0 { return content }
            content += buffer[..<count]
        }
        throw DeployError(.refused, "\(path) is larger than \(uploadBytesMax >> 30) GiB")
    }
}
