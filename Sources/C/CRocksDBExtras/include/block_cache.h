// What RocksDB's C interface lacks for a cache of blocks that several threads read at once.
#ifndef RANGEKEEPER_BLOCK_CACHE_H
#define RANGEKEEPER_BLOCK_CACHE_H

#ifdef __cplusplus
extern "C" {
#endif

/// A thread spins for a moment before it sleeps for a lock of a cache that is made with `options`, a
/// `rocksdb_lru_cache_options_t`. Such a lock is held for less time than a thread takes to wake up.
void rangekeeper_cache_spins(void *options);

#ifdef __cplusplus
}
#endif

#endif
