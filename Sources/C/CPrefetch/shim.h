// A hint to the processor that Swift has no word for, imported only by StorageOverlay.
#pragma once

// The memory at `address` is read soon. Any address will do.
static inline void rangekeeper_prefetch(const void *address) { __builtin_prefetch(address); }
