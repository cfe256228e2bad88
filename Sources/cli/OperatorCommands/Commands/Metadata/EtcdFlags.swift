// The flags that select etcd as the metadata backend.

import EtcdMetadata

enum EtcdFlags {
    static let all: [Flag] = [
        .option(
            "etcd-endpoints", "URL,...", "etcd URLs, as in the controllers' etcd.endpoints setting"),
        .option("etcd-prefix", "PREFIX", "key prefix in etcd (etcd.prefix); default: rangekeeper/"),
        .option("etcd-ca", "FILE", "as etcd.ca"),
        .option("etcd-cert", "FILE", "as etcd.cert"),
        .option("etcd-key", "FILE", "as etcd.key"),
        .option("etcd-user", "NAME", "as etcd.user"),
        .option("etcd-password-file", "FILE", "as etcd.password.file"),
    ]

    static func settings(_ invocation: Invocation) throws(Failure) -> EtcdSettings {
        let endpoints = invocation.list("etcd-endpoints")
        guard !endpoints.isEmpty,
            endpoints.allSatisfy({ $0.hasPrefix("http://") || $0.hasPrefix("https://") })
        else { throw invocation.usage("--etcd-endpoints must be a list of http://HOST:PORT") }
        var settings = EtcdSettings(
            endpoints: endpoints, prefix: invocation.string("etcd-prefix") ?? "rangekeeper/")
        settings.authorityFile = invocation.string("etcd-ca")
        settings.certificateFile = invocation.string("etcd-cert")
        settings.keyFile = invocation.string("etcd-key")
        settings.user = invocation.string("etcd-user")
        settings.attemptTimeout = .seconds(10)
        settings.totalTimeout = .seconds(30)
        if let file = invocation.string("etcd-password-file") {
            settings.password = String(decoding: try PasswordInput.read(file: file), as: UTF8.self)
        }
        return settings
    }
}
