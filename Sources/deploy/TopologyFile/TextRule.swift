import Glibc
import KVBase

/// The allowed form of a text value. Such values end up in unit files, HAProxy and Prometheus
/// configurations and ssh arguments, so the rules admit only text that is literal in all of them.
enum TextRule {
    case any, name, daemonName, user, version, address, endpoint, ssh, directory, variable
    case url, email

    /// Whether a value under this rule might be a secret entered by mistake, so that error messages must not quote it.
    var mayBeSecret: Bool { [.any, .variable, .ssh, .url].contains(self) }

    /// Returns why `text` is invalid, as the end of a sentence about it (such as `is not HOST:PORT`), or nil if it is
    /// valid.
    func violation(by text: String) -> String? {
        let hasControl = text.unicodeScalars.contains {
            [.control, .format, .lineSeparator, .paragraphSeparator].contains(
                $0.properties.generalCategory)
        }
        if hasControl { return "contains a line break or a control character" }
        switch self {
        case .any:
            return text.first.map { "“”„‘’«".contains($0) } == true
                ? "starts with a typographic quote; use \"" : nil
        case .name: return Self.word(text, punctuation: "-_.", max: 63)
        case .daemonName: return Self.word(text, punctuation: "-_.", max: Limits.daemonNameBytesMax)
        case .user: return Self.word(text, punctuation: "-_.@~", max: Limits.daemonNameBytesMax)
        case .version:
            return text.first?.isNumber == true && Self.consists(text, of: ".+~-:")
                ? nil : "is not a package version such as \(Product.version)"
        case .address: return Self.address(text)
        case .endpoint:
            guard let address = try? SocketAddress.parse(text), address.port != 0 else {
                return "is not HOST:PORT"
            }
            return Self.address(address.host)
        case .ssh:
            let isOption = text.split { "@/".contains($0) }.contains { $0.hasPrefix("-") }
            let host = text.split(separator: "@").last ?? ""
            let hasBarePort = !text.hasPrefix("ssh://") && host.count { $0 == ":" } == 1
            return Self.consists(text, of: "-_.@:/[]") && !isOption && !hasBarePort
                ? nil
                : "must be HOST, USER@HOST or ssh://USER@HOST:PORT; options belong in ~/.ssh/config"
        case .directory: return Self.directory(text)
        case .variable:
            return Self.consists(text, of: "_") ? nil : "must be the name of a variable, without $"
        case .url: return Self.url(text)
        case .email:
            let parts = text.split(separator: "@", omittingEmptySubsequences: false)
            let isValid =
                parts.count == 2 && Self.word(parts[0], punctuation: "-_.+=", max: 64) == nil
                && Self.address(String(parts[1])) == nil
            return isValid ? nil : "is not an email address such as ops@example.com"
        }
    }

    /// Returns whether `text` contains a URL of the form `SCHEME://USER:PASSWORD@`.
    static func containsPassword(_ text: String) -> Bool {
        text.split(separator: "://").dropFirst().contains { rest in
            let authority = rest.prefix { !"?&,".contains($0) }
            return authority.firstIndex(of: "@").map { authority[..<$0].contains(":") } ?? false
        }
    }

    /// The canonical form of an IP address, which may be in brackets. Nil for anything else.
    static func ipAddress(_ text: String) -> String? {
        let bare =
            text.hasPrefix("[") && text.hasSuffix("]") ? String(text.dropFirst().dropLast()) : text
        let family = bare.contains(":") ? AF_INET6 : AF_INET
        var address = in6_addr()
        var buffer = [CChar](repeating: 0, count: Int(INET6_ADDRSTRLEN))
        guard inet_pton(family, bare, &address) == 1,
            inet_ntop(family, &address, &buffer, socklen_t(INET6_ADDRSTRLEN)) != nil
        else { return nil }
        return String(validating: buffer.prefix { $0 != 0 }, as: UTF8.self)
    }

    private static func consists(_ text: some StringProtocol, of punctuation: String) -> Bool {
        text.utf8.allSatisfy {
            0x30...0x39 ~= $0 || 0x61...0x7A ~= $0 | 0x20 || punctuation.utf8.contains($0)
        }
    }

    private static func word(_ text: some StringProtocol, punctuation: String, max: Int) -> String?
    {
        guard !text.isEmpty, consists(text.prefix(1), of: ""), consists(text, of: punctuation)
        else {
            return
                "must start with a letter or digit, and contain only a-z, A-Z, 0-9 and \(punctuation)"
        }
        return text.utf8.count > max ? "is longer than \(max) characters" : nil
    }

    private static func address(_ text: String) -> String? {
        if let address = ipAddress(text) {
            return SocketAddress(host: address, port: 0).isEveryInterface
                ? "is not the address of one host" : nil
        }
        if text.contains("@") { return "must not name a user; put USER@HOST into `ssh`" }
        if (try? SocketAddress.parse(text)) != nil {
            return "must not have a port; ports belong in `ssh` or the listen settings"
        }
        let labels = text.split(separator: ".", omittingEmptySubsequences: false)
        // Resolvers read 10.0.1 and 010.0.0.1 as numbers, and not as their author meant them.
        let isName =
            text.utf8.count <= 253 && labels.last?.allSatisfy(\.isNumber) == false
            && labels.allSatisfy { word($0, punctuation: "-", max: 63) == nil }
        return isName ? nil : "is neither an IP address nor a host name"
    }

    private static func url(_ text: String) -> String? {
        guard let scheme = ["http://", "https://"].first(where: text.hasPrefix) else {
            return "must start with http:// or https://"
        }
        let rest = text.dropFirst(scheme.count)
        let authority = String(rest.prefix { !"/?".contains($0) })
        guard address(authority) == nil || endpoint.violation(by: authority) == nil else {
            return "has no valid HOST or HOST:PORT"
        }
        let hasValidEscapes = rest.split(separator: "%", omittingEmptySubsequences: false)
            .dropFirst().allSatisfy { $0.prefix(2).count(where: \.isHexDigit) == 2 }
        return hasValidEscapes && consists(rest, of: "-._~:/?[]@!$&()*+,;=%")
            ? nil : "has a character that must be percent-encoded"
    }

    /// Returns why `text` is not a valid data directory, or nil if it is valid. The service user will own the
    /// directory, so it must not be a system directory.
    private static func directory(_ text: String) -> String? {
        let parts = text.split(separator: "/")
        guard text.hasPrefix("/"), !parts.contains(".."), !parts.contains(".") else {
            return "must be an absolute path without . or .."
        }
        guard consists(text, of: "/-_.+@=:") else {
            return "may contain only a-z, A-Z, 0-9 and /-_.+@=:"
        }
        let path = parts.map { "/\($0)" }.joined() + "/"
        if path.hasPrefix("/dev/") { return "is a device; mount it, and name a directory on it" }
        if let tree = unusableTrees.first(where: { path.hasPrefix("\($0)/") }) {
            return "is in \(tree), which the daemons cannot use"
        }
        return sharedDirectories.contains(String(path.dropLast()))
            ? "is shared with other programs; use a subdirectory" : nil
    }

    private static let unusableTrees = [
        "/bin", "/boot", "/etc", "/home", "/lib", "/lib64", "/proc", "/root", "/run", "/sbin",
        "/sys",
        "/tmp", "/usr", "/var/run", "/var/tmp", "/var/lib/rangekeeper-deploy",
    ]
    private static let sharedDirectories = [
        "", "/media", "/mnt", "/opt", "/srv", "/var", "/var/backups", "/var/cache", "/var/lib",
        "/var/lib/rangekeeper", "/var/log", "/var/spool",
    ]
}
