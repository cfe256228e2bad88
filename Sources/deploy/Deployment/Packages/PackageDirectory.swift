import DeployCore
import Glibc
import KVBase

/// A local directory with one version's packages, named `NAME_VERSION_ARCHITECTURE.deb`. Only the names are parsed
/// here, which needs no dpkg; the hosts check them against the contents.
struct PackageDirectory: Sendable {
    private struct File {
        var path, name, version, architecture: String
    }

    let build: PackageBuild
    private let path: String
    private let files: [File]

    init(_ path: String) throws(DeployError) {
        self.path = path
        files = try Self.entries(of: path).compactMap { entry in
            let parts = entry.dropLast(4).split(separator: "_").map(String.init)
            guard entry.hasSuffix(".deb"), parts.count == 3,
                PackageBuild.packageNames.contains(parts[0])
            else { return nil }
            return File(
                path: "\(path)/\(entry)", name: parts[0], version: parts[1], architecture: parts[2])
        }
        let versions = Set(files.map(\.version)).sorted()
        guard versions.count == 1 else {
            throw DeployError(
                .refused,
                versions.isEmpty
                    ? "\(path) has no Rangekeeper packages, such as kvnode_\(Product.version)_amd64.deb"
                    : "\(path) has packages of several versions (\(versions.joined(separator: ", "))); keep one"
            )
        }
        var digests = ""
        for file in files {
            let content = try HostSession.contents(of: file.path)
            guard content.starts(with: "!<arch>\ndebian-binary".utf8) else {
                throw DeployError(.refused, "\(file.path) is not a Debian package")
            }
            digests += HostSession.digest(content)
        }
        let digest = String(HostSession.digest(Bytes(digests.utf8)).prefix(16))
        guard let build = PackageBuild(version: versions[0], digest: digest) else {
            throw DeployError(.refused, "\(files[0].path) has no valid version in its name")
        }
        self.build = build
    }

    func file(_ name: String, architecture: String) throws(DeployError) -> String {
        guard
            let file = files.first(where: {
                $0.name == name && [architecture, "all"].contains($0.architecture)
            })
        else {
            throw DeployError(
                .refused, "\(path) lacks \(name)_\(build.version)_\(architecture).deb")
        }
        return file.path
    }

    private static func entries(of path: String) throws(DeployError) -> [String] {
        guard let directory = opendir(path) else {
            throw DeployError(
                .refused,
                "cannot read the package directory \(path): \(String(cString: strerror(errno)))")
        }
        defer { closedir(directory) }
        var names: [String] = []
        while let entry = readdir(directory) {
            names.append(
                withUnsafeBytes(of: &entry.pointee.d_name) {
                    String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self)
                })
        }
        return names.sorted()
    }
}
