/// The settings for connecting to etcd.
public struct EtcdSettings: Sendable {
    /// etcd's client URLs, as `http://HOST:PORT` or `https://HOST:PORT`. There is at least one.
    public var endpoints: [String]
    /// The prefix of every key, which is unique to a Rangekeeper cluster.
    public var prefix: String
    /// The path of the PEM file with the CA that verifies etcd's certificate. `certificateFile` and `keyFile` are the
    /// paths of the client's own PEM files.
    public var authorityFile: String?
    public var certificateFile: String?
    public var keyFile: String?
    public var user: String?
    public var password: String?
    /// How long a request may take at one endpoint. `totalTimeout` bounds all its attempts together.
    public var attemptTimeout = Duration.seconds(2)
    public var totalTimeout = Duration.seconds(5)

    public init(endpoints: [String], prefix: String) {
        self.endpoints = endpoints
        self.prefix = prefix
    }
}
