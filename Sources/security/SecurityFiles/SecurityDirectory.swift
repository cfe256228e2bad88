// The directory for a daemon's credentials and its copy of the cluster's security state.
//
// Holds `key.pem`, `certificate.pem` (own certificate, then the CA's), `host.pem` (the same for
// clients that verify host names), `state` and, on controllers, `seal` (the CA root secret). Each
// file is replaced as a whole and is readable only by its owner.

import Cryptography
import Glibc
import KVBase
import ReplicatedLog
import SecurityCore
import TextDecoding

/// A daemon's keys and certificates. A node keeps a copy on each disk, to survive losing one.
public struct SecurityDirectory: Sendable {
    public enum File: String, CaseIterable, Sendable {
        case state
        case seal
        case host = "host.pem"
        case key = "key.pem"
        case certificate = "certificate.pem"
    }

    public struct Content: Sendable {
        public var key: PrivateKey?
        /// The certificate chain, leaf first. It is empty or belongs to `key`.
        public var chain: [Certificate] = []
        public var hostChain: [Certificate] = []
        public var state: SecurityState?
        public var rootSecret: Bytes?

        public init() {}
    }

    public let paths: [String]
    private let operations: FileOperations

    /// Like `FileOperations.system`, but creates files that only their owner can access.
    public static let privateFiles: FileOperations = {
        var operations = FileOperations.system
        operations.create = { path in
            let file = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
            return file >= 0 ? file : -errno
        }
        return operations
    }()

    public init(_ paths: [String], operations: FileOperations = Self.privateFiles) {
        self.paths = paths
        self.operations = operations
    }

    // MARK: Reading

    /// Reads all copies of the files, and returns the newest content, which may be empty. It changes nothing. `remarks`
    /// has warnings for the operator; if there are any, the copies differ and all files must be rewritten. Throws, with
    /// the remedy, if a file is damaged and no other directory has a key, or if a later release wrote a file.
    public func read() throws(DatabaseError) -> (content: Content, remarks: [String]) {
        var found: [Content] = []
        var errors: [DatabaseError] = []
        for path in paths {
            do throws(DatabaseError) {
                found.append(try read(path))
            } catch {
                guard error.fault != .newer else { throw error }
                errors.append(error)
            }
        }
        // An empty directory cannot replace a damaged one that may have had the key.
        if let first = errors.first, found.allSatisfy({ $0.key == nil }) { throw first }
        var content = Content()
        if let newest = found.filter({ $0.key != nil }).max(by: { $0.issuedAt < $1.issuedAt }) {
            (content.key, content.chain) = (newest.key, newest.chain)
            content.hostChain = newest.hostChain
        }
        content.state = found.compactMap(\.state).max { $0.number < $1.number }
        content.rootSecret = found.compactMap(\.rootSecret).first
        var remarks = errors.map(\.message)
        if found.contains(where: { !$0.isSame(as: content) }) {
            remarks.append(
                "the directories \(paths.joined(separator: ", ")) had different security files: using the newest"
            )
        }
        return (content, remarks)
    }

    /// The newest readable state. Unlike `read`, it parses no keys, which takes OpenSSL several milliseconds.
    public func readState() -> SecurityState? {
        paths.compactMap { directory -> SecurityState? in
            guard let bytes = try? bytes(of: .state, in: directory) else { return nil }
            return try? SecurityStateFile.decode(bytes, from: path(.state, directory))
        }.max { $0.number < $1.number }
    }

    private func read(_ directory: String) throws(DatabaseError) -> Content {
        var content = Content()
        let remedy =
            "restore it from a backup; or remove \(File.key.rawValue) and"
            + " \(File.certificate.rawValue) there, and let this daemon join again (kvctl"
            + " join-token create)"
        if let bytes = try bytes(of: .key, in: directory) {
            content.key = PrivateKey(pem: bytes)
            guard content.key != nil else { throw damage(.key, directory, remedy) }
        }
        if let bytes = try bytes(of: .certificate, in: directory) {
            guard let chain = Certificate.all(inPEM: bytes), let own = chain.first else {
                throw damage(.certificate, directory, remedy)
            }
            guard let key = content.key else {
                throw DatabaseError(
                    .damaged,
                    "the directory \(directory) has \(File.certificate.rawValue) without its "
                        + "key: \(remedy)")
            }
            // A different key means that the daemon was about to rejoin, and the certificate is
            // stale.
            if own.publicKey == key.publicKey { content.chain = chain }
        }
        if let bytes = try bytes(of: .host, in: directory),
            let chain = Certificate.all(inPEM: bytes),
            chain.first?.publicKey == content.key?.publicKey
        {
            // A missing or damaged host certificate is requested again.
            content.hostChain = chain
        }
        if let bytes = try bytes(of: .state, in: directory) {
            do throws(DatabaseError) {
                content.state = try SecurityStateFile.decode(bytes, from: path(.state, directory))
            } catch {
                guard error.fault != .newer else { throw error }
                throw damage(
                    .state, directory,
                    "remove it; a running controller of this cluster will send it again")
            }
        }
        if let bytes = try bytes(of: .seal, in: directory) {
            content.rootSecret = RootSecretText.decode(bytes)
            guard content.rootSecret != nil else {
                throw damage(
                    .seal, directory,
                    "restore it from another controller or from a backup")
            }
        }
        return content
    }

    private func bytes(of file: File, in directory: String) throws(DatabaseError) -> Bytes? {
        try DurableFile.read(path(file, directory), bytesMax: Self.bytesMax)
    }

    /// The file size limit, which fits a state with the most users that a cluster may have.
    private static let bytesMax = 64 << 20

    private func path(_ file: File, _ directory: String) -> String {
        "\(directory)/\(file.rawValue)"
    }

    private func damage(_ file: File, _ directory: String, _ advice: String) -> DatabaseError {
        DatabaseError(.damaged, "\(path(file, directory)) is damaged: \(advice)")
    }

    // MARK: Writing

    /// Replaces `files` in every directory, in the order of `File`. The certificate comes last, because its presence
    /// implies the other files. Files that `content` lacks are left unchanged. Throws only if the write fails in all
    /// directories; otherwise the files are durable in at least one.
    public func write(_ content: Content, _ files: Set<File>) throws(DatabaseError) {
        var isWritten = false
        var first: DatabaseError?
        for directory in paths {
            do throws(DatabaseError) {
                try write(content, files, to: directory)
                isWritten = true
            } catch {
                first = first ?? error
            }
        }
        if let first, !isWritten { throw first }
    }

    private func write(
        _ content: Content, _ files: Set<File>, to directory: String
    ) throws(DatabaseError) {
        try DurableFile.createDirectory(directory, mode: 0o700, operations: operations)
        for file in File.allCases where files.contains(file) {
            guard let bytes = content.bytes(of: file) else { continue }
            try DurableFile.replace(
                path(file, directory), with: bytes, bytesMax: Self.bytesMax, operations: operations)
        }
    }
}

extension SecurityDirectory.Content {
    fileprivate var issuedAt: UInt64 { chain.first?.serial ?? 0 }

    fileprivate func isSame(as other: Self) -> Bool {
        SecurityDirectory.File.allCases.allSatisfy { bytes(of: $0) == other.bytes(of: $0) }
    }

    /// Returns the content of a file, or nil if there is nothing to write to it.
    fileprivate func bytes(of file: SecurityDirectory.File) -> Bytes? {
        switch file {
        case .state: state.map { SecurityStateFile.encode($0) }
        case .seal: rootSecret.map { RootSecretText.encode($0) }
        case .host: hostChain.isEmpty ? nil : hostChain.flatMap(\.pem)
        case .key: key?.pem
        case .certificate: chain.isEmpty ? nil : chain.flatMap(\.pem)
        }
    }
}

/// The CA root secret as text: 64 hexadecimal digits per secret, as from `openssl rand -hex 32`.
public enum RootSecretText {
    public static func encode(_ rootSecret: Bytes) -> Bytes {
        var text = ""
        for (index, byte) in rootSecret.enumerated() {
            text += hex(UInt64(byte), count: 2)
            if index % RootSecret.secretByteCount == RootSecret.secretByteCount - 1 { text += "\n" }
        }
        return Bytes(text.utf8)
    }

    /// Parses the content of a file, ignoring white space. Returns nil unless it consists of whole secrets.
    public static func decode(_ content: Bytes) -> Bytes? {
        guard let lines = try? SecretText.lines(of: content) else { return nil }
        let digits = Bytes(String(lines.joined().filter { !$0.isWhitespace }).utf8)
        guard !digits.isEmpty, digits.count % (2 * RootSecret.secretByteCount) == 0 else {
            return nil
        }
        var rootSecret: Bytes = []
        for index in stride(from: 0, to: digits.count, by: 2) {
            let pair = String(decoding: digits[index...index + 1], as: UTF8.self).lowercased()
            guard let byte = UInt64(hex: pair, count: 2) else { return nil }
            rootSecret.append(UInt8(byte))
        }
        return rootSecret
    }
}
