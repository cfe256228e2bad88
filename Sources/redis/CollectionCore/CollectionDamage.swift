/// The first defect that a `CollectionCheck` has found. Associated values are page numbers; nil means a tree's root,
/// which is stored in the key's record.
public enum CollectionDamage: Error, Hashable, Sendable, CustomStringConvertible {
    case invalidRecord
    case missingKeyPage
    /// The page that should name the collection's key names another key, so the sweep of orphaned pages may delete the
    /// collection's pages.
    case wrongKeyPage
    case missingPage(UInt32)
    case invalidPage(UInt32?)
    /// A referenced page has a number that the collection has not allocated yet, so a later write would overwrite the
    /// page.
    case unallocatedPage(UInt32)
    case sharedPage(UInt32)
    case wrongLevel(UInt32)
    case wrongElementCount(UInt32?)
    case wrongOrder(UInt32?)
    case wrongPageCount
    case treesDisagree
    /// A consumer or pending entry of a stream lacks its group, its consumer or its index entry.
    case groupsDisagree
    /// The expiry time of a hash, or the last ID of a stream, contradicts the elements.
    case wrongAttributes

    public var description: String {
        func name(_ page: UInt32?) -> String { page.map { "page \($0)" } ?? "a root" }
        return switch self {
        case .invalidRecord: "the record of the key is invalid"
        case .missingKeyPage: "the page that names its key is missing"
        case .wrongKeyPage: "its pages belong to another key"
        case .missingPage(let page): "page \(page) is missing"
        case .invalidPage(let page): "\(name(page)) has an invalid entry"
        case .unallocatedPage(let page): "page \(page) is newer than the record of the key"
        case .sharedPage(let page): "page \(page) is used twice"
        case .wrongLevel(let page): "page \(page) has the wrong level"
        case .wrongElementCount(let page): "\(name(page)) has the wrong number of elements"
        case .wrongOrder(let page): "the keys of \(name(page)) are out of order"
        case .wrongPageCount: "its page count is wrong"
        case .treesDisagree: "its two trees disagree"
        case .groupsDisagree: "the entries of its consumer groups disagree"
        case .wrongAttributes: "the record of the key contradicts the elements"
        }
    }
}
