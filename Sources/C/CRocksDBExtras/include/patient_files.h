// Files for RocksDB that wait where the disk is full or the process has no descriptor left.
//
// RocksDB takes such an error of a flush or a compaction for final: no write is taken any more until the
// database is opened anew, and a build with assertions ends the process. Its background threads, and those that
// write table files for it, wait here instead, and go on by themselves. A compaction does not: it gives back the room that it took, which a
// flush may be waiting for, and is made again later. Any other error of a write is told by the sync that follows
// it, where RocksDB expects one.
#ifndef RANGEKEEPER_PATIENT_FILES_H
#define RANGEKEEPER_PATIENT_FILES_H

#ifdef __cplusplus
extern "C" {
#endif

/// One for each database; outlives it.
typedef struct rangekeeper_patience rangekeeper_patience;

rangekeeper_patience *rangekeeper_patience_create(void);

/// Makes a database that is opened with `options`, a `rocksdb_options_t`, use such files.
void rangekeeper_patience_use(rangekeeper_patience *patience, void *options);

/// From now on the calling thread waits as well, or (0) does not any more.
void rangekeeper_patience_has_thread(int waits);

/// The errno of what a thread waits for now; 0 when none does.
int rangekeeper_patience_lack(const rangekeeper_patience *patience);

/// How many compactions have found no room. RocksDB makes only its own again, and its C interface does not tell.
unsigned rangekeeper_patience_failed_compactions(const rangekeeper_patience *patience);

/// Whether compactions pause because the last one found no room.
int rangekeeper_patience_compactions_rest(const rangekeeper_patience *patience);

/// While urgent, compactions do not pause.
void rangekeeper_patience_set_urgent(rangekeeper_patience *patience, int is_urgent);

/// Between these two calls no other thread begins a table file.
void rangekeeper_patience_lock_tables(rangekeeper_patience *patience);
void rangekeeper_patience_unlock_tables(rangekeeper_patience *patience);

/// Nobody waits any more: what was not written fails. To be called before the database is closed.
void rangekeeper_patience_end(rangekeeper_patience *patience);

void rangekeeper_patience_destroy(rangekeeper_patience *patience);

#ifdef __cplusplus
}
#endif

#endif
