// Parses S3 URLs, and computes the addresses of requests.

import HTTPClient
import KVBase

extension S3Store {
    public struct Settings: Sendable {
        /// `http://host:port` or `https://host`, optionally with a path.
        public let endpoint: String
        public let bucket: String
        /// The prefix of every object name, which is empty or ends with a slash.
        public let prefix: String
        public let region: String
        /// The PEM file of the only CAs to trust; nil for the system's.
        public let authorityFile: String?
        let scheme: String
        /// The value of the Host header.
        let host: String
        /// The bucket's path on `host`, without a trailing slash. It omits the bucket's name if that is part of the
        /// host name.
        private let root: String

        /// Parses `s3://BUCKET/PREFIX?endpoint=URL&region=NAME&ca=FILE&addressing=path|virtual`.
        init(_ text: String) throws(DatabaseError) {
            let parts = text.dropFirst(5).split(
                separator: "?", maxSplits: 1, omittingEmptySubsequences: false)
            let path = parts[0].split(
                separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
            guard !path[0].isEmpty else { throw Self.invalid("'\(text)' names no bucket") }
            bucket = String(path[0])
            let folder = path.count > 1 ? String(path[1]) : ""
            prefix = folder.isEmpty || folder.hasSuffix("/") ? folder : folder + "/"
            let options = try Self.options(parts.count > 1 ? parts[1] : "", of: text)
            region = options["region"] ?? "us-east-1"
            authorityFile = options["ca"]
            guard region.utf8.allSatisfy({ $0 > 0x20 }),
                options["endpoint"] != nil || Self.isHostName(region)
            else {
                throw Self.invalid("the region in '\(text)' is not a name such as eu-west-1")
            }
            var url = options["endpoint"] ?? Self.amazonEndpoint(region)
            while url.hasSuffix("/") { url.removeLast() }
            guard let scheme = ["http://", "https://"].first(where: url.hasPrefix) else {
                throw DatabaseError(
                    .invalidRequest, "the endpoint in '\(text)' must begin with http:// or https://"
                )
            }
            (endpoint, self.scheme) = (url, scheme)
            var server = url.dropFirst(scheme.count).prefix { $0 != "/" }
            let base = String(url[server.endIndex...])
            let defaultPort = scheme == "http://" ? ":80" : ":443"
            if server.hasSuffix(defaultPort) { server.removeLast(defaultPort.count) }
            switch options["addressing"] ?? "path" {
            case "path": (host, root) = (String(server), "\(base)/\(HTTPClient.escape(bucket))")
            case "virtual":
                guard Self.isHostName(bucket), !server.hasPrefix("["),
                    server.contains(where: \.isLetter)
                else {
                    throw Self.invalid(
                        "addressing=virtual in '\(text)' needs DNS names for the bucket and the endpoint"
                    )
                }
                (host, root) = ("\(bucket).\(server)", base)
            default: throw Self.invalid("addressing in '\(text)' must be path or virtual")
            }
        }

        /// Returns the escaped URL path of the object `name`, or of the bucket if `name` is nil.
        func path(of name: String?) -> String {
            guard let name else { return root.isEmpty ? "/" : root }
            return "\(root)/\(HTTPClient.escape(prefix + name, keeping: "/"))"
        }

        private static func options(_ query: Substring, of text: String) throws(DatabaseError)
            -> [String: String]
        {
            let names = ["endpoint", "region", "ca", "addressing"]
            var options: [String: String] = [:]
            for option in query.split(separator: "&") {
                let pair = option.split(separator: "=", maxSplits: 1).map(String.init)
                guard pair.count == 2 else {
                    throw invalid("option '\(option)' in '\(text)' has no value")
                }
                guard names.contains(pair[0]) else {
                    throw invalid(
                        "option '\(pair[0])' in '\(text)' is not one of \(names.joined(separator: ", "))"
                    )
                }
                options[pair[0]] = pair[1]
            }
            return options
        }

        /// Returns the S3 endpoint of an AWS region. Each AWS partition has its own domain.
        private static func amazonEndpoint(_ region: String) -> String {
            let domains = [
                ("cn-", "amazonaws.com.cn"), ("eusc-", "amazonaws.eu"), ("us-iso-", "c2s.ic.gov"),
                ("us-isob-", "sc2s.sgov.gov"), ("eu-isoe-", "cloud.adc-e.uk"),
                ("us-isof-", "csp.hci.ic.gov"),
            ]
            return
                "https://s3.\(region).\(domains.first { region.hasPrefix($0.0) }?.1 ?? "amazonaws.com")"
        }

        /// Whether `text` is a plain DNS name. Other characters could send signed requests to a
        /// different host.
        private static func isHostName(_ text: String) -> Bool {
            text.split(separator: ".", omittingEmptySubsequences: false).allSatisfy { label in
                !label.isEmpty
                    && label.allSatisfy {
                        $0.isASCII && ($0.isLowercase || $0.isNumber || $0 == "-")
                    }
            }
        }

        private static func invalid(_ problem: String) -> DatabaseError {
            DatabaseError(.invalidRequest, "invalid S3 URL: \(problem)")
        }
    }
}
