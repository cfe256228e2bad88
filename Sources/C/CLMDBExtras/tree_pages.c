// Three checks together show that no record lies between two neighbors:
//
// - A leaf's keys ascend, and lie between the separators that lead to it on every level. This exposes a wrong pointer
//   to a child.
// - A search that ends at the edge of a leaf also enters the adjacent leaf. This exposes a wrong separator.
// - The nodes of a page fill its used space exactly. This exposes a wrong count or offset, which would hide a child.

#include "tree_pages.h"

#include <errno.h>
#include <lmdb.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>

_Static_assert(sizeof(size_t) == 8 && __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__,
               "the offsets below are those of a 64-bit little-endian file");

// A page begins with its number. After its header come the 16-bit offsets of its nodes, in key order, then free
// space, and then the nodes.
enum { PAGE_KIND = 10, PAGE_FREE_START = 12, PAGE_FREE_END = 14, PAGE_HEADER = 16 };
enum { KIND_BRANCH = 1, KIND_LEAF = 2 };
// A branch's node begins with 48 bits of its child's number, and a leaf's with 32 bits of its value's size and the
// flags. The key follows the header, and is meaningless in the first node of a branch.
enum { NODE_FLAGS = 4, NODE_KEY_COUNT = 6, NODE_HEADER = 8 };
/// The node holds the number of the page at which its value begins, instead of the value.
enum { FLAG_OVERFLOW = 1 };
// Commits write their meta data to pages 0 and 1 in turn.
enum { META_VERSION = 20, META_DEPTH = 94, META_ROOT = 128, META_LAST_PAGE = 136, META_COMMIT = 144 };
enum { META_PAGES = 2 };

struct rangekeeper_tree_map {
    const uint8_t *start;
    size_t bytes;
    size_t page_bytes;
    int file;
    /// A lower bound on the file's length in pages. Reading beyond the end would raise SIGBUS.
    _Atomic uint64_t file_pages;
};

typedef rangekeeper_tree_cursor cursor_t;

static inline uint64_t number(const uint8_t *at, size_t bytes) {
    uint64_t value = 0;
    memcpy(&value, at, bytes);
    return value;
}

// MARK: Maps and views

int rangekeeper_tree_map_open(void *environment, rangekeeper_tree_map **result) {
    MDB_envinfo info;
    MDB_stat status;
    int file;
    int code = mdb_env_info(environment, &info);
    if (code == 0) code = mdb_env_stat(environment, &status);
    if (code == 0) code = mdb_env_get_fd(environment, &file);
    if (code != 0) return code;
    uint8_t *start = mmap(NULL, info.me_mapsize, PROT_READ, MAP_SHARED, file, 0);
    if (start == MAP_FAILED) return errno;
    madvise(start, info.me_mapsize, MADV_RANDOM);
    const bool is_known = number(start + META_VERSION, 4) == 1;
    rangekeeper_tree_map *map = is_known ? malloc(sizeof *map) : NULL;
    if (map == NULL) {
        munmap(start, info.me_mapsize);
        return is_known ? ENOMEM : MDB_VERSION_MISMATCH;
    }
    *map = (rangekeeper_tree_map){start, info.me_mapsize, status.ms_psize, file, 0};
    *result = map;
    return 0;
}

void rangekeeper_tree_map_close(rangekeeper_tree_map *map) {
    munmap((void *)map->start, map->bytes);
    free(map);
}

static const uint8_t *meta_of(const rangekeeper_tree_map *map, uint64_t commit) {
    return map->start + commit % META_PAGES * map->page_bytes;
}

static rangekeeper_tree_view view_of(rangekeeper_tree_map *map, uint64_t commit) {
    const uint8_t *meta = meta_of(map, commit);
    return (rangekeeper_tree_view){map, number(meta + META_ROOT, 8), number(meta + META_LAST_PAGE, 8),
                                   (int)number(meta + META_DEPTH, 2)};
}

int rangekeeper_tree_view_of_reader(rangekeeper_tree_map *map, void *reader,
                                    rangekeeper_tree_view *view) {
    while (true) {
        const uint64_t commit = mdb_txn_id(reader);
        atomic_thread_fence(memory_order_acquire);
        *view = view_of(map, commit);
        atomic_thread_fence(memory_order_acquire);
        // The commit after the next overwrites this meta page. It cannot have begun if the next one has not written
        // its own meta page, or is not yet visible to a new reader.
        if (number(meta_of(map, commit + 1) + META_COMMIT, 8) <= commit) return 0;
        mdb_txn_reset(reader);
        const int code = mdb_txn_renew(reader);
        if (code != 0 || mdb_txn_id(reader) == commit) return code;
    }
}

rangekeeper_tree_view rangekeeper_tree_view_of_writer(rangekeeper_tree_map *map, void *writer) {
    return view_of(map, mdb_txn_id(writer) - 1);
}

/// Returns the start of `count` pages, or null if they are not all part of the view's file.
static inline const uint8_t *pages_at(const rangekeeper_tree_view *view, uint64_t first, uint64_t count) {
    rangekeeper_tree_map *map = view->map;
    const uint64_t last = first + count - 1;
    if (first < META_PAGES || last < first || last > view->last_page) return NULL;
    if (last >= atomic_load_explicit(&map->file_pages, memory_order_relaxed)) {
        struct stat status;
        if (fstat(map->file, &status) != 0) return NULL;
        const size_t bytes = (size_t)status.st_size < map->bytes ? (size_t)status.st_size : map->bytes;
        atomic_store_explicit(&map->file_pages, bytes / map->page_bytes, memory_order_relaxed);
        if (last >= bytes / map->page_bytes) return NULL;
    }
    return map->start + first * map->page_bytes;
}

// MARK: Pages

static inline int leaf_level(const cursor_t *cursor) { return cursor->view.depth - 1; }

static inline int node_count(const uint8_t *page) {
    return ((int)number(page + PAGE_FREE_START, 2) - PAGE_HEADER) / 2;
}

static inline size_t key_count_of(const uint8_t *node) { return number(node + NODE_KEY_COUNT, 2); }

/// The size of a node without its padding.
static inline size_t node_bytes(const uint8_t *node, bool is_leaf) {
    const size_t bytes = NODE_HEADER + key_count_of(node);
    if (!is_leaf) return bytes;
    return bytes + (number(node + NODE_FLAGS, 2) == FLAG_OVERFLOW ? 8 : number(node, 4));
}

static bool fail(cursor_t *cursor, int level) {
    cursor->failed_page = number(cursor->path[level].page, 8);
    return false;
}

/// Returns null unless the node's header and key lie within the page.
static inline const uint8_t *node_at(const cursor_t *cursor, int level, int index) {
    const uint8_t *page = cursor->path[level].page;
    const size_t end = cursor->view.map->page_bytes;
    const size_t offset = number(page + PAGE_HEADER + 2 * index, 2);
    if (offset < number(page + PAGE_FREE_END, 2) || offset + NODE_HEADER > end) return NULL;
    return offset + NODE_HEADER + key_count_of(page + offset) <= end ? page + offset : NULL;
}

static inline int compare_keys(const void *one, size_t count, const void *key, size_t key_count) {
    const size_t common = count < key_count ? count : key_count;
    const int order = common == 0 ? 0 : memcmp(one, key, common);
    return order != 0 ? order : (count > key_count) - (count < key_count);
}

static inline int compare(const uint8_t *node, const void *key, size_t key_count) {
    return compare_keys(node + NODE_HEADER, key_count_of(node), key, key_count);
}

static inline bool is_below(const uint8_t *node, const uint8_t *other) {
    return compare(node, other + NODE_HEADER, key_count_of(other)) < 0;
}

/// Checks that the page's nodes fill its used space, and that the keys of a leaf ascend. For a whole path, the
/// separators must ascend too, because LMDB's search may compare others than this one did.
static bool check_page(cursor_t *cursor, int level) {
    if (cursor->path[level].is_checked) return true;
    const uint8_t *page = cursor->path[level].page, *previous = NULL;
    const bool is_leaf = level == leaf_level(cursor);
    const uint64_t start = number(page + PAGE_FREE_END, 2), end = cursor->view.map->page_bytes;
    // The nodes are visited in key order, which the processor cannot predict.
    for (uint64_t line = start; line < end; line += 64) __builtin_prefetch(page + line);
    // Over adjacent nodes, to² - from² adds up to that of the whole space. Unlike a sum of sizes, it also changes
    // if one node takes the place of another.
    uint64_t sum = 0;
    for (int index = 0, count = node_count(page); index < count; index++) {
        const uint8_t *node = node_at(cursor, level, index);
        if (node == NULL) return fail(cursor, level);
        const uint64_t from = (uint64_t)(node - page);
        const uint64_t to = from + (node_bytes(node, is_leaf) + 1) / 2 * 2;
        if (to > end) return fail(cursor, level);
        sum += to * to - from * from;
        if (is_leaf && number(node + NODE_FLAGS, 2) > FLAG_OVERFLOW) return fail(cursor, level);
        if (!is_leaf && (index == 0 || !cursor->checks_whole_path)) continue;
        if (previous != NULL && !is_below(previous, node)) return fail(cursor, level);
        previous = node;
    }
    if (sum != end * end - start * start) return fail(cursor, level);
    cursor->path[level].is_checked = true;
    return true;
}

/// Checks that the leaf's keys lie between the separators on the path.
static bool check_bounds(cursor_t *cursor) {
    const int leaf = leaf_level(cursor);
    const uint8_t *first = node_at(cursor, leaf, 0);
    const uint8_t *last = node_at(cursor, leaf, node_count(cursor->path[leaf].page) - 1);
    if (first == NULL || last == NULL) return fail(cursor, leaf);
    for (int level = 0; level < leaf; level++) {
        const int index = cursor->path[level].index;
        // The descent has passed this node, so it is not null.
        if (index > 0 && is_below(first, node_at(cursor, level, index))) return fail(cursor, leaf);
        if (index + 1 == node_count(cursor->path[level].page)) continue;
        const uint8_t *next = node_at(cursor, level, index + 1);
        if (next == NULL || !is_below(last, next)) return fail(cursor, leaf);
    }
    return true;
}

/// Puts the root, or the child that the level above points to, on the path.
static bool enter(cursor_t *cursor, int level) {
    uint64_t wanted = cursor->view.root;
    if (level > 0) {
        const uint8_t *node = node_at(cursor, level - 1, cursor->path[level - 1].index);
        if (node == NULL) return fail(cursor, level - 1);
        wanted = number(node, 8) & ((UINT64_C(1) << 48) - 1);
    }
    cursor->failed_page = wanted;
    const uint8_t *page = pages_at(&cursor->view, wanted, 1);
    if (page == NULL || number(page, 8) != wanted) return false;
    const bool is_leaf = level == leaf_level(cursor);
    const size_t free_start = number(page + PAGE_FREE_START, 2);
    const size_t free_end = number(page + PAGE_FREE_END, 2);
    if (number(page + PAGE_KIND, 2) != (is_leaf ? KIND_LEAF : KIND_BRANCH) || node_count(page) < 1 ||
        free_start % 2 != 0 || free_start > free_end || free_end > cursor->view.map->page_bytes) {
        return false;
    }
    if (cursor->path[level].page != page) cursor->path[level].is_checked = false;
    cursor->path[level].page = page;
    if (cursor->checks_whole_path && !check_page(cursor, level)) return false;
    return !is_leaf || check_bounds(cursor);
}

// MARK: Moving

static const rangekeeper_tree_record no_record = {NULL, 0, NULL, 0};

static bool read_record(cursor_t *cursor, rangekeeper_tree_record *record) {
    const int leaf = leaf_level(cursor);
    const size_t page_bytes = cursor->view.map->page_bytes;
    const uint8_t *node = node_at(cursor, leaf, cursor->path[leaf].index);
    if (node == NULL || (size_t)(node - cursor->path[leaf].page) + node_bytes(node, true) > page_bytes) {
        return fail(cursor, leaf);
    }
    const size_t value_count = number(node, 4);
    const uint8_t *value = node + NODE_HEADER + key_count_of(node);
    if (number(node + NODE_FLAGS, 2) == FLAG_OVERFLOW) {
        const uint64_t pages = (PAGE_HEADER + value_count + page_bytes - 1) / page_bytes;
        value = pages_at(&cursor->view, number(value, 8), pages);
        if (value == NULL) return fail(cursor, leaf);
        value += PAGE_HEADER;
    }
    *record = (rangekeeper_tree_record){node + NODE_HEADER, key_count_of(node), value, value_count};
    return true;
}

/// Moves one record forward (1) or back (-1), and reads it. If there is none, the path stays as it is.
static bool step(cursor_t *cursor, int direction, rangekeeper_tree_record *record) {
    const int leaf = leaf_level(cursor);
    *record = no_record;
    int level = leaf;
    for (;; level--) {
        if (level < 0) return true;
        if (!check_page(cursor, level)) return false;
        const int index = cursor->path[level].index + direction;
        if (index >= 0 && index < node_count(cursor->path[level].page)) break;
    }
    cursor->path[level].index += direction;
    while (++level <= leaf) {
        if (!enter(cursor, level)) return false;
        cursor->path[level].index = direction > 0 ? 0 : node_count(cursor->path[level].page) - 1;
    }
    return check_page(cursor, leaf) && read_record(cursor, record);
}

static bool search(cursor_t *cursor, const void *key, size_t key_count) {
    cursor->record = cursor->before = no_record;
    cursor->failed_page = 0;
    if (cursor->view.depth == 0) return cursor->view.root == UINT64_MAX;
    if (cursor->view.depth > RANGEKEEPER_TREE_DEPTH_MAX) return false;
    const int leaf = leaf_level(cursor);
    bool is_found = false;
    for (int level = 0; level <= leaf; level++) {
        if (!enter(cursor, level)) return false;
        // Finds the last node that is not above the key. In a leaf there may be none, which gives -1.
        int low = level == leaf ? -1 : 0, high = node_count(cursor->path[level].page) - 1;
        is_found = false;
        while (low < high && !is_found) {
            const int middle = (low + high + 1) / 2;
            const uint8_t *node = node_at(cursor, level, middle);
            if (node == NULL) return fail(cursor, level);
            const int order = compare(node, key, key_count);
            is_found = order == 0;
            if (order <= 0) {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        cursor->path[level].index = low;
    }
    if (is_found) return read_record(cursor, &cursor->record);
    if (cursor->path[leaf].index >= 0) {
        return read_record(cursor, &cursor->before) && step(cursor, 1, &cursor->record);
    }
    cursor->path[leaf].index = 0;
    if (!step(cursor, -1, &cursor->before)) return false;
    return cursor->before.key == NULL ? read_record(cursor, &cursor->record)
                                      : step(cursor, 1, &cursor->record);
}

bool rangekeeper_tree_seek(cursor_t *cursor, const void *key, size_t key_count) {
    // A sorted load puts many keys between the same two records, which need to be found only once.
    const rangekeeper_tree_record *before = &cursor->before, *after = &cursor->record;
    if (before->key != NULL && compare_keys(before->key, before->key_count, key, key_count) < 0 &&
        (after->key == NULL || compare_keys(after->key, after->key_count, key, key_count) > 0)) {
        return true;
    }
    if (search(cursor, key, key_count)) return true;
    cursor->record = cursor->before = no_record;
    return false;
}

bool rangekeeper_tree_next(cursor_t *cursor) {
    cursor->before = no_record;
    return step(cursor, 1, &cursor->record);
}

bool rangekeeper_tree_will_delete(cursor_t *cursor) {
    const int leaf = leaf_level(cursor);
    const uint8_t *page = cursor->path[leaf].page;
    const long page_bytes = (long)cursor->view.map->page_bytes;
    if (cursor->shrinking.page != page) {
        const long used = page_bytes - (long)number(page + PAGE_FREE_END, 2);
        // LMDB rebalances a leaf that is less than a quarter full, and the previous leaf may have drawn on this one.
        const bool has_spare = used > page_bytes / 4 && page != cursor->shrinking.next_page;
        cursor->shrinking.spare_bytes = has_spare ? used - page_bytes / 4 : 0;
        cursor->shrinking.page = page;
    }
    if (cursor->shrinking.spare_bytes < 0) return true;
    const uint8_t *node = node_at(cursor, leaf, cursor->path[leaf].index);
    cursor->shrinking.spare_bytes -= (long)node_bytes(node, true) + 1;
    // After deleting a leaf's last record, LMDB enters the next leaf.
    const bool is_last = cursor->path[leaf].index == node_count(page) - 1;
    if (cursor->shrinking.spare_bytes >= 0 && !is_last) return true;
    for (int direction = -1; direction <= 1; direction += 2) {
        cursor_t beside = *cursor;
        beside.path[leaf].index = direction < 0 ? 0 : node_count(page) - 1;
        if (!step(&beside, direction, &beside.record)) {
            cursor->failed_page = beside.failed_page;
            return false;
        }
        cursor->shrinking.next_page = beside.path[leaf].page;
    }
    return true;
}
