import FoundationEssentials

/// The output file of `table export` or `keys export`. It can be validated before anything is read or written.
struct ExportDestination {
    /// The path that was given, or nil for standard output.
    private let path: String?
    /// The regular file that the export creates or replaces; nil for standard output, a pipe or a device.
    let target: String?
    let kind: FileKind

    init(_ argument: String?) {
        let path = argument == "-" ? nil : argument
        self.path = path
        target = path.flatMap { OutputFile.target(of: $0) }
        kind = FileKind(name: path ?? "")
    }

    func checkOverwrite(isAllowed: Bool) throws(Failure) {
        if let target, !isAllowed, FileManager.default.fileExists(atPath: target) {
            throw Failure(.refused, "\(target) exists: --replace overwrites it")
        }
    }

    /// Opens the output. When an interrupted export is resumed, `kept` is the number of bytes already written that are
    /// kept.
    func open(keeping kept: Int = 0) throws(Failure) -> OutputFile {
        try OutputFile(path, packer: kind.packing?.packer, keeping: kept)
    }
}
