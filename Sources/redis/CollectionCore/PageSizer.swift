// Measures the pages of a collection, with a bounded amount of work.

import KVBase
import ValueCore

public enum SizeSampling {
    /// The number of elements that MEMORY USAGE samples by default. Tools run the default command for every key, so
    /// this count also selects a much smaller work budget.
    public static let defaultCount = 64
}

struct PageSizer {
    /// The fixed cost of looking up a page, in bytes of the work budget, in addition to the page's size.
    private static let lookupBytes = 1_024
    /// The work budget, in bytes, for reading all pages of a collection to measure its exact size.
    private static let walkBudget = 12 << 20
    /// The work budget, in bytes, for sampling. It applies separately to the primary and the secondary tree.
    private static let sampleBudget = 6 << 20
    /// The work budget in bytes that replaces `walkBudget` and `sampleBudget` at the default sample count. That much
    /// work takes about a millisecond.
    private static let defaultBudget = 384 << 10
    /// The step between sampled positions: 2^32 divided by the golden ratio. Any number of its multiples is spread
    /// evenly, so sampling can end at any time.
    private static let sampleStep: UInt32 = 0x9E37_79B9
    /// The fewest samples with which outliers are detected. A sample that outweighs all others together is then counted
    /// once instead of extrapolated.
    private static let outlierSamplesMin = 32

    private let pages: PageCache
    private let trees: [CountedTree]

    init(_ record: CollectionRecord) {
        pages = record.pages
        trees = [record.primary, record.secondary].filter { !$0.root.isLeaf && $0.count > 0 }
    }

    /// Returns the total size of the collection's pages, estimated from at most `samples` elements, which must be
    /// positive. It is exact if `samples` is the default or covers all elements, and all pages fit the work budget. The
    /// largest page is exempt from the budget, so that one large element does not end the measurement.
    func byteCount(samples: Int) throws(DatabaseError) -> Int {
        let isDefault = samples == SizeSampling.defaultCount
        if isDefault || trees.allSatisfy({ $0.count <= samples }),
            let exact = try walk(budget: isDefault ? Self.defaultBudget : Self.walkBudget)
        {
            return exact
        }
        let budget = isDefault ? Self.defaultBudget : Self.sampleBudget
        var total = 0
        for tree in trees { total += try estimate(tree, samples: samples, budget: budget) }
        return total
    }

    /// Returns the total size of all pages; nil if they exceed the budget.
    private func walk(budget: Int) throws(DatabaseError) -> Int? {
        let bytesMax = budget - min(pages.count, budget) * Self.lookupBytes
        var (branches, total, largest) = (trees.map(\.root), 0, 0)
        while let parent = branches.popLast() {
            for slot in try parent.slots() {
                guard total - largest <= bytesMax else { return nil }
                let page = try pages.child(slot, of: parent, keepsLeaf: false)
                total += page.size
                largest = max(largest, page.size)
                if !page.isLeaf { branches.append(page) }
            }
        }
        return total
    }

    /// Estimates the bytes in a tree's pages from up to `samples` elements, within the work budget. Each sampled
    /// element is charged, for every page on its path, the page's size divided by the number of elements below it.
    private func estimate(_ tree: CountedTree, samples: Int, budget: Int) throws(DatabaseError)
        -> Int
    {
        // `shares` is in bytes, with 32 fractional bits.
        var (shares, taken, cost) = (Int128(0), 0, 0)
        var fraction: UInt32 = 1 << 31
        var heaviest = (share: Int128(0), leafBytes: 0)
        while taken < samples, cost - heaviest.leafBytes < budget {
            var (page, position) = (tree.root, Int((UInt64(fraction) * UInt64(tree.count)) >> 32))
            var share = Int128(0)
            while !page.isLeaf {
                let (slot, before) = try page.child(holding: position)
                let elementCount = try page.child(slot).count
                page = try pages.child(slot, of: page, keepsLeaf: false)
                position -= before
                share += (Int128(page.size) << 32) / Int128(max(1, elementCount))
                cost += page.size + Self.lookupBytes
            }
            shares += share
            if share > heaviest.share { heaviest = (share, page.size) }
            taken += 1
            fraction &+= Self.sampleStep
        }
        var outlierBytes = 0
        if taken >= Self.outlierSamplesMin, heaviest.share > shares / 2 {
            (shares, taken, outlierBytes) = (shares - heaviest.share, taken - 1, heaviest.leafBytes)
        }
        return outlierBytes
            + Int(clamping: (shares * Int128(tree.count) / Int128(max(1, taken))) >> 32)
    }
}

extension RecordStore {
    /// The uncompressed size of a key with its record and pages; nil if it is missing. The pages are extrapolated from
    /// at most `samples` elements, which must be positive.
    public func byteCount(of key: Bytes, samples: Int) throws(DatabaseError) -> Int? {
        guard let value = try value(of: key) else { return nil }
        let (record, owner) = try value.withStored { ($0.recordBytes, $0.pageOwner) }
        guard owner != 0 else { return key.count + record }
        let sizer = PageSizer(try CollectionRecord(value, key: key, in: self))
        return try key.count + record + sizer.byteCount(samples: samples)
    }
}

extension StoredValue {
    /// The size of the value as stored: a flags byte, 8 bytes of expiry time if it has one, and the content.
    public var recordBytes: Int { (deadline == .never ? 1 : 9) + content.count }
}
