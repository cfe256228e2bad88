// How to reach etcd.

/// The settings for connecting to etcd.
public struct EtcdSettings: Sendable {
    /// `http://HOST:PORT` or `https://HOST:PORT`, at least one.
    public var endpoints: [String]
    /// The prefix of every key, which is unique to a Rangekeeper cluster.
    public var prefix: String
    /// PEM files: the authority that etcd's certificate is checked against, the client's certificate
    /// and its key.
    public var authorityFile: String?
    public var certificateFile: String?
    public var keyFile: String?
    public var user: String?
    public var password: String?
    /// How long a request is tried at one endpoint, and at all of them together.
    public var attemptTimeout = Duration.seconds(2)
    public var totalTimeout = Duration.seconds(5)

    public init(endpoints: [String], prefix: String) {
        self.endpoints = endpoints
        self.prefix = prefix
    }
}
