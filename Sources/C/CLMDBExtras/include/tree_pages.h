// Reads the pages of LMDB's unnamed database, and checks them on the way.
//
// LMDB trusts its pages: after a flipped bit it misses records, reads beyond its file or aborts. Its interface shows
// no page, so this reader follows the file format (version 1) itself, while a transaction of LMDB pins the pages.
#ifndef RANGEKEEPER_TREE_PAGES_H
#define RANGEKEEPER_TREE_PAGES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/// A read-only map of a tree's file, which all threads share.
typedef struct rangekeeper_tree_map rangekeeper_tree_map;

/// `environment` is an open `MDB_env`, which must outlive the map. Returns 0 or an error code of LMDB.
int rangekeeper_tree_map_open(void *environment, rangekeeper_tree_map **map);
void rangekeeper_tree_map_close(rangekeeper_tree_map *map);

/// The tree as one commit left it.
typedef struct {
    rangekeeper_tree_map *map;
    uint64_t root;
    uint64_t last_page;
    int depth;
} rangekeeper_tree_view;

/// Finds the tree that `reader`, a read-only `MDB_txn` that has just begun, pins. It may renew the transaction.
/// Returns 0 or an error code of LMDB.
int rangekeeper_tree_view_of_reader(rangekeeper_tree_map *map, void *reader,
                                    rangekeeper_tree_view *view);

/// Returns the tree that `writer`, an `MDB_txn`, began with.
rangekeeper_tree_view rangekeeper_tree_view_of_writer(rangekeeper_tree_map *map, void *writer);

/// Lies within the file, but its checksum is the caller's to verify. `key` is null if there is no record.
typedef struct {
    const void *key;
    size_t key_count;
    const void *value;
    size_t value_count;
} rangekeeper_tree_record;

/// LMDB's own limit.
enum { RANGEKEEPER_TREE_DEPTH_MAX = 32 };

/// Start with zeros, and set `view` and `checks_whole_path`.
typedef struct {
    rangekeeper_tree_view view;
    /// Whether to check every page on the way to a record in full, even if the result does not depend on it.
    bool checks_whole_path;
    /// The current record; none at the end of the tree.
    rangekeeper_tree_record record;
    /// After a seek that did not find its key, the last record below that key. Otherwise none.
    rangekeeper_tree_record before;
    /// After a failure, the page at which it was noticed. The damage may be in a page above it.
    uint64_t failed_page;
    /// The path from the root to the current record.
    struct {
        const uint8_t *page;
        int index;
        bool is_checked;
    } path[RANGEKEEPER_TREE_DEPTH_MAX];
    /// The leaf of the last deletion, and how much more it can lose before LMDB rebalances it. Once that is negative,
    /// the adjacent leaves have been checked.
    struct {
        const uint8_t *page;
        long spare_bytes;
        /// The leaf after the last one whose adjacent leaves were checked.
        const uint8_t *next_page;
    } shrinking;
} rangekeeper_tree_cursor;

/// Moves to the first record whose key is not below `key`. Returns false if a page is damaged.
bool rangekeeper_tree_seek(rangekeeper_tree_cursor *cursor, const void *key, size_t key_count);

/// Moves on from the current record, which must exist. Returns false if a page is damaged.
bool rangekeeper_tree_next(rangekeeper_tree_cursor *cursor);

/// Announces the deletion of the current record, which must exist. If LMDB may then enter an adjacent leaf, as it does
/// to rebalance, this checks the way to both of them. Returns false if a page is damaged.
bool rangekeeper_tree_will_delete(rangekeeper_tree_cursor *cursor);

#ifdef __cplusplus
}
#endif

#endif
