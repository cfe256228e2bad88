// Reads XML with Expat.

import CExpat
import KVBase

/// The elements in the outer three levels of an XML document, which is all that is needed of S3's responses.
struct XMLElements {
    struct Element {
        /// The nesting depth, which is 0 for the root.
        let depth: Int
        /// The element's name, without a namespace prefix.
        let name: String
        fileprivate var bytes: Bytes = []
        var text: String { String(decoding: bytes, as: UTF8.self) }
    }

    /// The elements in document order, up to the error if there is one.
    let elements: [Element]
    /// The parse error; nil if the document is complete and well-formed.
    let error: String?

    var root: String? { elements.first?.name }

    subscript(name: String) -> String? { elements.first { $0.name == name }?.text }

    /// Parses `document`, which must be smaller than 2 GiB.
    init(_ document: ArraySlice<UInt8>) {
        guard let parser = XML_ParserCreate(nil) else {
            (elements, error) = ([], "out of memory")
            return
        }
        defer { XML_ParserFree(parser) }
        let collector = ElementCollector()
        XML_SetUserData(parser, Unmanaged.passUnretained(collector).toOpaque())
        XML_SetElementHandler(
            parser,
            { context, name, _ in ElementCollector.of(context).start(String(cString: name!)) },
            { context, _ in ElementCollector.of(context).end() })
        XML_SetCharacterDataHandler(parser) { context, text, count in
            ElementCollector.of(context).add(UnsafeRawBufferPointer(start: text, count: Int(count)))
        }
        // Servers send white space to keep a slow request alive, even before the declaration.
        let status = document.drop { $0 <= 0x20 }.withUnsafeBytes {
            XML_Parse(
                parser, $0.baseAddress?.assumingMemoryBound(to: CChar.self), Int32($0.count), 1)
        }
        elements = collector.elements
        error =
            status == XML_STATUS_OK
            ? nil : String(cString: XML_ErrorString(XML_GetErrorCode(parser)))
    }
}

private final class ElementCollector {
    private(set) var elements: [XMLElements.Element] = []
    private var depth = -1

    static func of(_ context: UnsafeMutableRawPointer?) -> ElementCollector {
        Unmanaged.fromOpaque(context!).takeUnretainedValue()
    }

    func start(_ name: String) {
        depth += 1
        guard depth <= 2 else { return }
        let local = name.utf8.lastIndex(of: UInt8(ascii: ":")).map {
            String(name[$0...].dropFirst())
        }
        elements.append(XMLElements.Element(depth: depth, name: local ?? name))
    }

    func end() { depth -= 1 }

    func add(_ text: UnsafeRawBufferPointer) {
        if elements.last?.depth == depth { elements[elements.count - 1].bytes += text }
    }
}
