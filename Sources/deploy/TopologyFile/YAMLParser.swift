// Builds a tree with line numbers from the events of libyaml.
import CYAML
import KVBase
import SettingsCore
import TextDecoding

struct YAMLNode {
    enum Value {
        case null
        /// A scalar is always text, so `no`, `010` and `1.10` stay as they are written.
        case scalar(String)
        case sequence([YAMLNode])
        case mapping([Entry])
    }

    struct Entry {
        let key: String
        let line: Int
        let node: YAMLNode
    }

    let value: Value
    let line: Int

    var isNull: Bool { if case .null = value { true } else { false } }
    var isMapping: Bool { if case .mapping = value { true } else { false } }
}

struct YAMLParser {
    private static let depthMax = 16
    private static let scalarBytesMax = 4_096
    /// The size limit of the document with aliases expanded: its scalars' bytes, plus 8 per node.
    private static let sizeMax = 4 << 20

    private let parser: UnsafeMutablePointer<yaml_parser_t>
    private let input: Bytes
    private var anchors: [String: Subtree] = [:]
    private var size = 0

    private struct Subtree {
        var node: YAMLNode
        var size = 0
        var height = 0
    }

    private struct Event {
        let type: yaml_event_type_t
        let line: Int
        var anchor: String?
        var tag: String?
        var scalar = YAMLNode.Value.null
    }

    static func document(_ content: Bytes) throws(Problem) -> YAMLNode {
        let input = try normalized(content)
        let parser = UnsafeMutablePointer<yaml_parser_t>.allocate(capacity: 1)
        defer { parser.deallocate() }
        guard yaml_parser_initialize(parser) == 1 else {
            throw Problem(kind: .limit, line: nil, message: "out of memory")
        }
        defer { yaml_parser_delete(parser) }
        return try input.withUnsafeBufferPointer { (buffer) throws(Problem) in
            yaml_parser_set_input_string(parser, buffer.baseAddress, buffer.count)
            var reader = YAMLParser(parser: parser, input: input)
            return try reader.onlyDocument()
        }
    }

    private init(parser: UnsafeMutablePointer<yaml_parser_t>, input: Bytes) {
        self.parser = parser
        self.input = input
    }

    /// Converts the input to plain UTF-8. It accepts the same encodings, line endings and pasted
    /// spaces as the daemons' settings files.
    private static func normalized(_ content: Bytes) throws(Problem) -> Bytes {
        do {
            return try TextLines.split(TextDecoder.text(of: content)).flatMap {
                Bytes(TextLines.plain($0).utf8) + [0x0A]
            }
        } catch {
            throw Problem(kind: .syntax, line: error.line, message: error.causeAndAdvice)
        }
    }

    private mutating func onlyDocument() throws(Problem) -> YAMLNode {
        var root: YAMLNode?
        while case let event = try next(), event.type != YAML_STREAM_END_EVENT {
            guard event.type == YAML_DOCUMENT_START_EVENT else { continue }
            let node = try subtree(from: next(), depth: 0).node
            if node.isNull { continue }
            guard root == nil else {
                throw Problem(
                    kind: .syntax, line: event.line,
                    message: "a second YAML document starts here; a file describes one cluster")
            }
            root = node
        }
        guard let root else {
            throw Problem(kind: .missing, line: nil, message: "the file is empty")
        }
        return root
    }

    private mutating func subtree(from event: Event, depth: Int) throws(Problem) -> Subtree {
        func problem(_ kind: Problem.Kind, _ message: String) -> Problem {
            Problem(kind: kind, line: event.line, message: message)
        }
        if let tag = event.tag, !tag.hasPrefix("tag:yaml.org,") || tag.hasSuffix(":binary") {
            throw problem(.syntax, "YAML tags are not supported; quote a value that starts with !")
        }
        let sizeBefore = size
        var tree = Subtree(node: YAMLNode(value: event.scalar, line: event.line))
        if event.type == YAML_ALIAS_EVENT {
            // An anchor is known only once its node has ended, which rules out cycles.
            guard let anchored = event.anchor.flatMap({ anchors[$0] }) else {
                throw problem(
                    .syntax,
                    "this alias has no complete anchor above it; quote a value that starts with *")
            }
            tree = anchored
        }
        size += 8 + tree.size
        guard size <= Self.sizeMax else {
            throw problem(.limit, "the document is too large once its aliases are expanded")
        }
        guard depth + tree.height <= Self.depthMax else {
            throw problem(.limit, "nested more than \(Self.depthMax) levels deep")
        }
        if event.type == YAML_ALIAS_EVENT { return tree }
        if case .scalar(let text) = event.scalar {
            guard text.utf8.count <= Self.scalarBytesMax else {
                throw problem(.limit, "the value is longer than \(Self.scalarBytesMax) bytes")
            }
            size += text.utf8.count
        } else if event.type != YAML_SCALAR_EVENT {
            tree = try collection(from: event, depth: depth)
        }
        tree.size = size - sizeBefore
        if let anchor = event.anchor { anchors[anchor] = tree }
        return tree
    }

    private mutating func collection(from start: Event, depth: Int) throws(Problem) -> Subtree {
        let isMapping = start.type == YAML_MAPPING_START_EVENT
        let end = isMapping ? YAML_MAPPING_END_EVENT : YAML_SEQUENCE_END_EVENT
        var children: [YAMLNode] = []
        var height = 0
        while case let event = try next(), event.type != end {
            let child = try subtree(from: event, depth: depth + 1)
            children.append(child.node)
            height = max(height, child.height + 1)
        }
        let value: YAMLNode.Value =
            isMapping ? .mapping(try Self.entries(children)) : .sequence(children)
        return Subtree(node: YAMLNode(value: value, line: start.line), height: height)
    }

    /// Pairs the alternating keys and values in `children`, and applies merge keys (`<<`). Duplicate keys are kept, so
    /// that they can be reported along with other mistakes.
    private static func entries(_ children: [YAMLNode]) throws(Problem) -> [YAMLNode.Entry] {
        var entries: [YAMLNode.Entry] = []
        var merged: [YAMLNode] = []
        for index in stride(from: 0, to: children.count, by: 2) {
            let (line, node) = (children[index].line, children[index + 1])
            guard case .scalar(let key) = children[index].value else {
                throw Problem(kind: .syntax, line: line, message: "a key must be text")
            }
            if key != "<<" {
                entries.append(YAMLNode.Entry(key: key, line: line, node: node))
            } else if case .sequence(let nodes) = node.value {
                merged += nodes
            } else {
                merged.append(node)
            }
        }
        var keys = Set(entries.map(\.key))
        for node in merged {
            guard case .mapping(let inherited) = node.value else {
                throw Problem(kind: .syntax, line: node.line, message: "<< can only merge mappings")
            }
            entries += inherited.filter { !keys.contains($0.key) }
            keys.formUnion(inherited.map(\.key))
        }
        return entries
    }

    private func next() throws(Problem) -> Event {
        var raw = yaml_event_t()
        guard yaml_parser_parse(parser, &raw) == 1 else { throw syntaxError }
        defer { yaml_event_delete(&raw) }
        func text(_ pointer: UnsafeMutablePointer<UInt8>?) -> String? {
            pointer.map { String(cString: $0) }
        }
        var event = Event(type: raw.type, line: raw.start_mark.line + 1)
        switch raw.type {
        case YAML_ALIAS_EVENT:
            event.anchor = text(raw.data.alias.anchor)
        case YAML_SEQUENCE_START_EVENT:
            event.anchor = text(raw.data.sequence_start.anchor)
            event.tag = text(raw.data.sequence_start.tag)
        case YAML_MAPPING_START_EVENT:
            event.anchor = text(raw.data.mapping_start.anchor)
            event.tag = text(raw.data.mapping_start.tag)
        case YAML_SCALAR_EVENT:
            let scalar = raw.data.scalar
            (event.anchor, event.tag) = (text(scalar.anchor), text(scalar.tag))
            let value = String(
                decoding: UnsafeBufferPointer(start: scalar.value, count: scalar.length),
                as: UTF8.self)
            let isNull =
                scalar.plain_implicit == 1 && ["", "~", "null", "Null", "NULL"].contains(value)
            if !isNull { event.scalar = .scalar(value) }
        default:
            break
        }
        return event
    }

    private var syntaxError: Problem {
        let state = parser.pointee
        let lines = input.split(separator: 0x0A, omittingEmptySubsequences: false)
        let reported =
            state.error == YAML_READER_ERROR
            ? input.prefix(state.problem_offset).count { $0 == 0x0A } : state.problem_mark.line
        let index = min(reported, lines.lastIndex { !$0.isEmpty } ?? 0)
        var message = "invalid YAML: " + (state.problem.map { String(cString: $0) } ?? "unreadable")
        if let context = state.context, state.context_mark.line != index {
            message +=
                " \(String(cString: context)) that starts in line \(state.context_mark.line + 1)"
        }
        let text = String(decoding: lines[index], as: UTF8.self)
        if text.prefix(while: { $0.isWhitespace || $0 == "-" }).contains("\t") {
            message = "invalid YAML: indent with spaces, not tabs"
        } else if [": :", "]:", ": *:", "://"].contains(where: { text.contains($0) }) {
            message += "; put addresses and URLs in quotes"
        }
        return Problem(kind: .syntax, line: index + 1, message: message)
    }
}
