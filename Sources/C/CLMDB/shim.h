// LMDB, imported only by BTreeEngine.
#pragma once
#include <lmdb.h>
#include <linux/falloc.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

/// Glibc declares `fallocate` only with _GNU_SOURCE.
static inline long rangekeeper_punch_hole(int file, long offset, long length) {
    return syscall(SYS_fallocate, file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, offset, length);
}

static inline int rangekeeper_note_reader(const char *line, void *context) {
    size_t *oldest = (size_t *)context, transaction;
    // Process, thread and transaction; a dash for a reader that is reset.
    if (sscanf(line, "%*d %*x %zu", &transaction) == 1 && transaction < *oldest) {
        *oldest = transaction;
    }
    return 0;
}

/// The transaction that the oldest reader sees: SIZE_MAX without readers, 0 after an error.
static inline uint64_t rangekeeper_oldest_reader(MDB_env *environment) {
    size_t oldest = SIZE_MAX;
    return mdb_reader_list(environment, rangekeeper_note_reader, &oldest) < 0 ? 0 : oldest;
}
