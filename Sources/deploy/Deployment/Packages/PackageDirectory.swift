import DeployCore
import Glibc
import KVBase

/// A local directory with one version's packages, named `NAME_VERSION_ARCHITECTURE.deb`. A subdirectory such as
/// `debian-13` has the files for that distribution, and the top level has the files for all other distributions. Only
/// the file names are parsed here, which needs no dpkg; the hosts check the names against the contents.
struct PackageDirectory: Sendable {
    private struct File {
        var path, name, version, architecture: String
    }

    /// The distributions that may have a subdirectory, such as `debian-13`. Other subdirectories are ignored, since
    /// they may hold other versions.
    private static let distributions = ["debian", "ubuntu"]

    let build: PackageBuild
    private let path: String
    private let common: [File]
    private let byPlatform: [String: [File]]

    init(_ path: String) throws(DeployError) {
        let entries = try Self.entries(of: path)
        let common = Self.files(among: entries, in: path)
        var byPlatform: [String: [File]] = [:]
        for name in entries where Self.isPlatform(name) {
            let subdirectory = "\(path)/\(name)"
            byPlatform[name] = Self.files(
                among: try Self.entries(of: subdirectory), in: subdirectory)
        }
        let all = common + byPlatform.values.joined()
        let versions = Set(all.map(\.version)).sorted()
        guard versions.count == 1 else {
            throw DeployError(
                .refused,
                versions.isEmpty
                    ? "\(path) has no Rangekeeper packages, such as kvnode_\(Product.version)_amd64.deb"
                    : "\(path) has packages of several versions (\(versions.joined(separator: ", "))); keep one"
            )
        }
        guard var build = PackageBuild(version: versions[0], digest: try Self.digest(of: common))
        else { throw DeployError(.refused, "\(all[0].path) has no valid version in its name") }
        for (platform, files) in byPlatform {
            build.variants[.platform(platform)] = try Self.digest(of: files)
        }
        (self.path, self.build, self.common) = (path, build, common)
        self.byPlatform = byPlatform.filter { !$1.isEmpty }
    }

    func hasSubdirectory(for system: SystemFacts) -> Bool { byPlatform[system.platform] != nil }

    func file(_ name: String, for system: SystemFacts) throws(DeployError) -> String {
        guard
            let file = (byPlatform[system.platform] ?? common).first(where: {
                $0.name == name && [system.architecture, "all"].contains($0.architecture)
            })
        else {
            let folder = hasSubdirectory(for: system) || common.isEmpty ? system.platform + "/" : ""
            throw DeployError(
                .refused,
                "\(path) lacks \(folder)\(name)_\(build.version)_\(system.architecture).deb")
        }
        return file.path
    }

    private static func isPlatform(_ name: String) -> Bool {
        let parts = name.split(separator: "-")
        return parts.count == 2 && distributions.contains(String(parts[0]))
            && parts[1].allSatisfy { $0.isNumber || $0 == "." }
    }

    private static func files(among entries: [String], in path: String) -> [File] {
        entries.compactMap { entry in
            let parts = entry.dropLast(4).split(separator: "_").map(String.init)
            guard entry.hasSuffix(".deb"), parts.count == 3,
                PackageBuild.packageNames.contains(parts[0])
            else { return nil }
            return File(
                path: "\(path)/\(entry)", name: parts[0], version: parts[1], architecture: parts[2])
        }
    }

    /// Returns a digest of the package files' contents, or nil if there are no files. It does not depend on their
    /// directory. Throws if a file is not a Debian package.
    private static func digest(of files: [File]) throws(DeployError) -> String? {
        var digests = ""
        for file in files {
            let content = try HostSession.contents(of: file.path)
            guard content.starts(with: "!<arch>\ndebian-binary".utf8) else {
                throw DeployError(.refused, "\(file.path) is not a Debian package")
            }
            digests += HostSession.digest(content)
        }
        return files.isEmpty ? nil : String(HostSession.digest(Bytes(digests.utf8)).prefix(16))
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
