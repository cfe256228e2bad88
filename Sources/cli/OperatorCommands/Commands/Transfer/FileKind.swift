// Derives the format and compression of a file from its name.

import Compression
import RecordFiles

struct FileKind {
    enum Packing: String {
        case gzip = "gz"
        case zstd = "zst"

        var packer: any Packer {
            switch self {
            case .gzip: GzipPacker()
            case .zstd: ZstdPacker()
            }
        }
    }

    /// The format that the file extension implies, if any.
    let format: RecordFormat?
    /// The compression that the file extension implies, if any.
    let packing: Packing?

    /// Derives the format and compression from the file name's extensions: `stocks.csv.gz` means CSV and gzip.
    init(name: String) {
        var words = name.lowercased().split(separator: ".")
        packing = words.last.flatMap { Packing(rawValue: String($0)) }
        if packing != nil { words.removeLast() }
        format =
            switch words.last {
            case "csv": .csv
            case "tsv", "tab": .tsv
            case "jsonl", "ndjson", "json": .jsonl
            default: nil
            }
    }
}
