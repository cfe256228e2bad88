// Lets the caller spread out the writes and deletions of a database's files.
#ifndef RANGEKEEPER_PACED_FILES_H
#define RANGEKEEPER_PACED_FILES_H

#include <stddef.h>
#include <stdint.h>

#include "patient_files.h"

#ifdef __cplusplus
extern "C" {
#endif

/// The functions are called on any thread.
typedef struct {
    void *context;
    /// The pacer of a file that is about to be written, or null.
    void *(*pacer_of)(void *context, const char *path, int is_compaction);
    /// How much to write before the next sync; 0 for no limit.
    size_t (*step_bytes)(void *pacer);
    /// May block. `cpu_nanoseconds` is the CPU time that a compaction spent on the step, and 0 for other writers.
    void (*did_sync)(void *pacer, size_t bytes, int64_t nanoseconds, int64_t cpu_nanoseconds);
    /// Returns 1 if it has unlinked the obsolete table file, and 0 to leave that to RocksDB. Must not wait.
    int (*unlink_table)(void *context, const char *path);
} rangekeeper_pacing;

/// To be called before the database is opened. The context must outlive the database.
void rangekeeper_pace_files(rangekeeper_patience *patience, rangekeeper_pacing pacing);

/// How often the database has opened a table file for reading, or tried to.
uint64_t rangekeeper_table_opens(const rangekeeper_patience *patience);

#ifdef __cplusplus
}
#endif

#endif
