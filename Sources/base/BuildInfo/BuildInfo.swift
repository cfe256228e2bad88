// The version and source revision of this build.

import CRevision
import KVBase

public enum BuildInfo {
    public static var version: String { Product.version }

    /// The source revision; `unknown` for a build that was not stamped (`scripts/stamp-revision`).
    public static var revision: String { String(cString: rangekeeper_revision()) }

    /// The version and the revision, as `--version` prints them.
    public static var text: String { "\(version) (\(revision))" }
}
