// Reads a table file of RocksDB whole and verifies its checksums.
#ifndef RANGEKEEPER_TABLE_CHECK_H
#define RANGEKEEPER_TABLE_CHECK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct {
    void *context;
    /// Before a read; may wait. Zero ends the check.
    int (*will_read)(void *context, size_t bytes);
    /// After it, with what was read.
    void (*did_read)(void *context, size_t bytes);
} rangekeeper_read_pace;

enum {
    RANGEKEEPER_TABLE_WHOLE = 0,
    /// A checksum does not match, or the file contradicts itself.
    RANGEKEEPER_TABLE_DAMAGED = 1,
    /// `will_read` ended the check.
    RANGEKEEPER_TABLE_STOPPED = 2,
    /// The file cannot be opened or read.
    RANGEKEEPER_TABLE_UNREADABLE = 3,
};

/// Returns whether the manifest has a checksum for a file of `files`, a `rocksdb_livefiles_t`, and sets `checksum`.
bool rangekeeper_recorded_checksum(const void *files, int index, uint64_t *checksum);

/// Compares the file with `checksum`. If that is null, it verifies each block's own checksum instead, which a stale or
/// misplaced block may pass. It reads past the page cache where the file system can do that, so that it is the disk
/// which is read. `message` gets what is wrong, cut to `message_bytes` with the zero at its end.
int rangekeeper_check_table(const char *path, const uint64_t *checksum,
                            const rangekeeper_read_pace *pace, char *message, size_t message_bytes);

#ifdef __cplusplus
}
#endif

#endif
