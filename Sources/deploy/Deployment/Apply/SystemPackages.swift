// Installs packages of the distribution without disturbing what else runs on the host.

import DeployCore
import KVBase

struct SystemPackages {
    let session: HostSession

    /// Defines `is_foreign PATH`: the file exists, and belongs to no package.
    private static let isForeign: Script =
        #"is_foreign() { [ -e "$1" ] && [ -z "$(dpkg-query -S "$1" "/usr$1" "${1#/usr}" 2>/dev/null)" ]; }"#

    /// Installs distribution packages without enabling their systemd units, which would take the ports of the cluster's
    /// own instances. A temporary systemd preset keeps the units disabled. Unlike a mask, it does not affect another
    /// installation's unit of the same name.
    func install(_ names: [String]) throws(DeployError) {
        let packages = SystemPackage.all.filter { names.contains($0.name) }
        let preset = "/etc/systemd/system-preset/00-rangekeeper.preset"
        for package in packages { try protectOtherInstallation(from: package) }
        try session.require(
            "write \(preset)", "install -D -m 644 /dev/stdin \(preset)",
            input: Bytes(packages.map { "disable \($0.unit)\n" }.joined().utf8))
        try PackageStore(session).installFromApt(names)
        try session.require("remove \(preset)", "rm -f \(preset)")
    }

    /// Protects a copy of the package's software that was installed without dpkg. Throws if the package would replace
    /// that copy's programs, or if the package's user exists and is not a system user. If the package's unit would
    /// replace or hide that copy's unit or init script, tells dpkg to store the unit under another name.
    private func protectOtherInstallation(from package: SystemPackage) throws(DeployError) {
        try session.require(
            "install \(package.name)",
            """
            \(Self.isForeign)
            for path in \(package.programs); do
                is_foreign "$path" || continue
                echo "the package would replace $path; move that to /usr/local, or choose another host" >&2
                exit 1
            done
            if uid=$(id -u \(package.user) 2>/dev/null) && ((uid >= 1000)); then
                echo "the package needs "\(package.user)" to be a system user, but its ID is $uid; choose another host" >&2
                exit 1
            fi
            if is_foreign /lib/systemd/system/\(package.unit) || is_foreign /etc/init.d/\(package.name); then
                for path in {,/usr}/lib/systemd/system/\(package.unit); do
                    dpkg-divert --quiet --local --no-rename --divert "$path.distrib" --add "$path"
                done
            fi
            """)
    }
}
