// One page of a ListObjectsV2 response.

import KVBase

struct S3Listing {
    struct Entry {
        var key = ""
        /// Whether the object is in an offline storage class. This stays true while a restored copy is readable.
        var hasArchiveClass = false
    }

    /// The offline classes of Amazon S3 and Alibaba OSS. Google's ARCHIVE and Amazon's GLACIER_IR
    /// are always readable.
    private static let archiveClasses: Set<String> = [
        "GLACIER", "DEEP_ARCHIVE", "Archive", "ColdArchive", "DeepColdArchive",
    ]

    private(set) var entries: [Entry] = []
    /// Whether more pages follow; nil if the response does not say.
    private(set) var isTruncated: Bool?
    private(set) var token: String?

    init(_ body: Bytes, from endpoint: String) throws(S3Error) {
        let document = XMLElements(body[...])
        // The page of a proxy or a console must not pass for an empty bucket.
        if let root = document.root, root != "ListBucketResult" {
            throw S3Error(.none, "\(endpoint) returned an unexpected response")
        }
        if let error = document.error {
            throw S3Error(
                .again, "\(endpoint) returned an incomplete or malformed listing: \(error)")
        }
        var isInEntry = false
        for element in document.elements {
            if element.depth == 1 { isInEntry = element.name == "Contents" }
            switch (element.depth, element.name) {
            case (1, "Contents"): entries.append(Entry())
            case (1, "IsTruncated"): isTruncated = Bool(element.text.lowercased())
            case (1, "NextContinuationToken") where !element.text.isEmpty: token = element.text
            case (2, "Key") where isInEntry: entries[entries.count - 1].key = element.text
            case (2, "StorageClass") where isInEntry:
                entries[entries.count - 1].hasArchiveClass = Self.archiveClasses.contains(
                    element.text)
            default: break
            }
        }
        guard entries.allSatisfy({ !$0.key.isEmpty }) else {
            throw S3Error(.again, "\(endpoint) listed an object without a key")
        }
    }
}
