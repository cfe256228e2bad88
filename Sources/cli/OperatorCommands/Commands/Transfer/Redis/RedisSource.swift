// A read-only connection to the Redis server that `database import` names.

import Cryptography
import Glibc
import KVBase
import OperatorClient
import RESP
import RecordFiles

final class RedisSource: KeyServer {
    /// The only commands that are sent to the source. None of them changes data.
    private static let commands = Set(
        redis(
            "AUTH", "HELLO", "SELECT", "PING", "INFO", "TIME", "SCAN", "TYPE", "PEXPIRETIME",
            "PTTL",
            "GETRANGE", "HSCAN",
            "HPEXPIRETIME", "LRANGE", "SSCAN", "ZSCAN", "XRANGE", "XPENDING", "XINFO"))
    private static let systemAuthorities = "/etc/ssl/certs/ca-certificates.crt"
    private static let tlsFlags = ["from-ca", "from-cert", "from-key"]

    let url: RedisURL
    private let password: Bytes?
    private let tls: TLSContext?
    private let timeout: Double
    private var connection: RouterConnection?
    private var database = 0
    /// The `run_id` from INFO, used to detect that a reconnect reached another server process. Nil if the server does
    /// not report it.
    private var runID: String?

    init(_ invocation: Invocation) throws(Failure) {
        do throws(RedisURL.Problem) {
            url = try RedisURL(invocation.string("from") ?? "")
        } catch {
            throw invocation.usage("the URL of --from \(error.message)")
        }
        timeout = try invocation.requestTimeout()
        if !url.usesTLS { try invocation.reject(Self.tlsFlags, "needs a rediss:// URL") }
        tls = url.usesTLS ? try Self.context(invocation) : nil
        let variable = Self.variable("KVCTL_SOURCE_PASSWORD").map { Bytes($0.utf8) }
        password =
            try invocation.string("password-file").map(PasswordInput.read(file:)) ?? url.password
            ?? variable
        guard url.user == nil || password != nil else {
            throw invocation.usage(
                "the URL of --from has a user but no password; write a password alone as redis://:PASSWORD@HOST"
            )
        }
    }

    func select(_ database: Int) {
        // Drop the connection; the next one selects the new database.
        if database != self.database { connection = nil }
        self.database = database
    }

    /// The fields of a section of INFO; nil if the server refuses it.
    func info(_ section: String) throws(Failure) -> [String: String]? {
        Self.fields(in: try replies(to: [redis("INFO", section)])[0])
    }

    func status() throws(Failure) -> SourceStatus {
        let sections = ["server", "replication", "persistence", "cluster"]
        var (info, hello) = ([String: String](), [String: String]())
        for reply in try replies(to: sections.map { redis("INFO", $0) }) {
            info.merge(Self.fields(in: reply) ?? [:]) { first, _ in first }
        }
        if info["role"] == nil {
            let reply = try replies(to: [redis("HELLO", "2")])[0]
            for name in ["role", "mode"] { hello[name] = reply.member(name)?.text }
        }
        return SourceStatus(info: info, hello: hello)
    }

    /// The key count of each database that has keys; nil if the server does not report it.
    func keyCounts() throws(Failure) -> [Int: SourceStatus.KeyCount]? {
        try info("keyspace").map(SourceStatus.keyCounts(in:))
    }

    private static func fields(in reply: RESPReply) -> [String: String]? {
        guard let text = reply.bytes else { return nil }
        var fields: [String: String] = [:]
        for line in String(decoding: text, as: UTF8.self).split(whereSeparator: \.isNewline) {
            let parts = line.split(separator: ":", maxSplits: 1)
            if parts.count == 2 { fields[String(parts[0])] = String(parts[1]) }
        }
        return fields
    }

    func kinds(of keys: [Bytes]) throws(Failure) -> [KeyKind] { try types(of: keys) }

    func replies(to commands: [[Bytes]]) throws(Failure) -> [RESPReply] {
        guard !commands.isEmpty else { return [] }
        do throws(ClientError) {
            if let connection {
                do throws(ClientError) {
                    return try exchange(commands, connection)
                } catch {
                    // Redis closes idle connections, and this one is idle while the cluster is slow.
                    guard error.kind == .unreachable else { throw error }
                }
            }
            let new = try connect()
            connection = new
            return try exchange(commands, new)
        } catch {
            throw Failure(Failure(error).code, "the source: \(error.message)")
        }
    }

    private func connect() throws(ClientError) -> RouterConnection {
        let new = try RouterConnection(
            redis: url.address, tls: tls, deadline: Deadline(seconds: timeout))
        if let password { try logIn(password, new) }
        let first = database == 0 ? redis("PING") : redis("SELECT", "\(database)")
        if case .error(let line) = try exchange([first], new)[0], database != 0 {
            throw ClientError(.answered(.refused), "database \(database): \(line)")
        }
        let current = Self.fields(in: try exchange([redis("INFO", "server")], new)[0])?["run_id"]
        guard runID == nil || runID == current else {
            throw ClientError(
                .answered(.refused),
                "\(url.address) has restarted or leads to another server now, so the copy may be incomplete"
            )
        }
        runID = current
        return new
    }

    private func logIn(_ password: Bytes, _ connection: RouterConnection) throws(ClientError) {
        do throws(ClientError) {
            let command = redis("AUTH") + [url.user, password].compactMap { $0 }
            if try !exchange([command], connection)[0].isError { return }
        } catch {
            guard error.kind != .unreachable, error.kind != .timeout else { throw error }
        }
        // Omit the server's reply, which may quote the password.
        throw ClientError(
            .answered(.unauthenticated), "\(url.address) refused the user or password")
    }

    private func exchange(_ commands: [[Bytes]], _ connection: RouterConnection) throws(ClientError)
        -> [RESPReply]
    {
        var encoded: Bytes = []
        for command in commands {
            precondition(
                Self.commands.contains(command[0]),
                "internal error: a command might change the source")
            CommandEncoder.append(command, to: &encoded)
        }
        try connection.send(encoded, deadline: Deadline(seconds: timeout))
        var replies: [RESPReply] = []
        for _ in commands {
            do throws(ClientError) {
                replies.append(try connection.receive(deadline: Deadline(seconds: timeout)))
            } catch {
                switch error.kind {
                case .answered(.unauthenticated) where password == nil:
                    throw ClientError(
                        error.kind,
                        "\(error.message)\nif it needs a password, use --password-file or KVCTL_SOURCE_PASSWORD"
                    )
                case .answered(.unauthenticated): throw error
                case .answered: replies.append(.error(error.message))
                default: throw error
                }
            }
        }
        return replies
    }

    // MARK: TLS

    private static func context(_ invocation: Invocation) throws(Failure) -> TLSContext {
        try invocation.require(
            invocation.has("from-cert") == invocation.has("from-key"),
            "--from-cert and --from-key must be given together")
        let authorities = try certificates(
            in: invocation.string("from-ca") ?? variable("SSL_CERT_FILE") ?? systemAuthorities)
        let chain = try invocation.string("from-cert").map(certificates(in:)) ?? []
        let key = try invocation.string("from-key").map { (path) throws(Failure) in
            guard let key = PrivateKey(pem: try read(path)) else {
                throw Failure(.failure, "\(path) has no unencrypted private key in PEM format")
            }
            return key
        }
        do throws(DatabaseError) {
            return try TLSContext(
                .dials, chain: chain, key: key, authorities: authorities, minimumVersion: .tls12)
        } catch {
            throw Failure(.failure, error.message)
        }
    }

    private static func certificates(in path: String) throws(Failure) -> [Certificate] {
        guard let all = Certificate.all(inPEM: try read(path)), !all.isEmpty else {
            throw Failure(.failure, "\(path) has no certificate in PEM format")
        }
        return all
    }

    private static func read(_ path: String) throws(Failure) -> Bytes {
        try Terminal.read(
            path, bytesMax: 16 << 20,
            tooLong: Failure(.failure, "\(path) is too large for a PEM file"))
    }

    private static func variable(_ name: String) -> String? {
        getenv(name).flatMap { $0.pointee == 0 ? nil : String(cString: $0) }
    }
}
