// The environment variables that Kubernetes sets in a pod for each service of its namespace.

enum ServiceLinks {
    /// Whether Kubernetes may have set this variable. For the service `kvrouter`, it sets `KVROUTER_SERVICE_HOST`,
    /// `KVROUTER_SERVICE_PORT`, `KVROUTER_SERVICE_PORT_NAME`, `KVROUTER_PORT`, `KVROUTER_PORT_6379_TCP`, and the last
    /// one with `_PROTO`, `_PORT` and `_ADDR`.
    static func contains(_ variable: String, value: String) -> Bool {
        let words = variable.split(separator: "_")
        // The value is a URL, unlike that of someone who wants to choose the daemon's port.
        if words.last == "PORT", value.contains("://") { return true }
        return words.indices.contains { index in
            let rest = Array(words[index...])
            if rest == ["SERVICE", "HOST"] || rest.starts(with: ["SERVICE", "PORT"]) {
                return true
            }
            return rest.count >= 3 && rest[0] == "PORT" && UInt16(rest[1]) != nil
                && ["TCP", "UDP", "SCTP"].contains(rest[2])
        }
    }
}
