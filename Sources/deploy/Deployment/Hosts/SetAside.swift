import DeployCore

extension HostSession {
    /// Renames a directory, if it exists, to `PATH.removed-TIME`, which keeps it on its file system. Throws for a
    /// symbolic link, because the directory created in its place would be on another disk.
    func setAside(directory path: String) throws(DeployError) {
        let name = "/" + path.split(separator: "/").joined(separator: "/")
        try require(
            "set \(path) aside",
            """
            [ ! -L \(name) ] || { echo 'it is a symbolic link; move its contents away' >&2; exit 1; }
            [ ! -e \(name) ] || mv -T -- \(name) \(name).removed-"$(date -u +%Y%m%dT%H%M%SZ)"
            """)
    }
}
