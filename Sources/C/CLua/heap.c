// The memory of a Lua state. It can be freed without Lua's help, and without visiting small objects.
#include "sandbox.h"

#include <stdlib.h>

enum {
    GRANULE = 16,
    SMALL_BYTES_MAX = GRANULE * SIZE_CLASSES,
    CHUNK_BYTES = 32 << 10,
    /// A larger buffer grows by an eighth instead of doubling.
    DOUBLED_BYTES_MAX = 1 << 20,
};

static size_t class_of(size_t size) { return (size - 1) / GRANULE; }

// Like realloc, for blocks on the heap's list.
static void *resize_block(Sandbox *self, void *old, size_t old_size, size_t size) {
    Heap *heap = &self->heap;
    if (size > old_size) sandbox_check_memory(self, size - old_size);
    sandbox_shield(self);
    Block *block = old ? (Block *)old - 1 : NULL;
    Block links = block ? *block : (Block){.next = heap->blocks};
    Block **incoming = links.previous ? &links.previous->next : &heap->blocks;
    if (size == 0) {
        *incoming = links.next;
        if (links.next) links.next->previous = links.previous;
        free(block);
        block = NULL;
        heap->footprint -= old_size;
    } else if ((block = realloc(block, sizeof(Block) + size))) {
        *block = links;
        *incoming = block;
        if (links.next) links.next->previous = block;
        heap->footprint += size - old_size;
    } else {
        sandbox_exceed(self, CLUA_OUT_OF_MEMORY);
    }
    sandbox_unshield(self);
    return block ? block + 1 : NULL;
}

static void *take_small(Sandbox *self, size_t class) {
    Heap *heap = &self->heap;
    void *block = heap->free_lists[class];
    if (block) {
        heap->free_lists[class] = *(void **)block;
        return block;
    }
    size_t size = (class + 1) * GRANULE;
    if (heap->unused_count < size) {
        char *chunk = resize_block(self, NULL, 0, CHUNK_BYTES);
        if (!chunk) return NULL;
        heap->unused = chunk;
        heap->unused_count = CHUNK_BYTES;
    }
    block = heap->unused;
    heap->unused += size;
    heap->unused_count -= size;
    return block;
}

void *sandbox_allocate(void *context, void *old, size_t old_size, size_t size) {
    Sandbox *self = context;
    if (old_size > SMALL_BYTES_MAX && size > SMALL_BYTES_MAX) {
        return resize_block(self, old, old_size, size);
    }
    if (old && size && class_of(old_size) == class_of(size)) return old;
    void *block = NULL;
    if (size) {
        block = size > SMALL_BYTES_MAX ? resize_block(self, NULL, 0, size)
                                       : take_small(self, class_of(size));
        if (!block) return NULL;
        if (old) memcpy(block, old, old_size < size ? old_size : size);
    }
    if (old_size > SMALL_BYTES_MAX) {
        resize_block(self, old, old_size, 0);
    } else if (old) {
        void **list = &self->heap.free_lists[class_of(old_size)];
        *(void **)old = *list;
        *list = old;
    }
    return block;
}

void sandbox_drop_heap(Heap *heap) {
    for (Block *block = heap->blocks, *next; block; block = next) {
        next = block->next;
        free(block);
    }
    *heap = (Heap){0};
}

static bool grow(Sandbox *self, Buffer *buffer, size_t needed) {
    size_t capacity = 256;
    while (capacity < needed) capacity *= 2;
    if (needed > DOUBLED_BYTES_MAX) capacity = needed + needed / 8;
    if (!sandbox_check_memory(self, capacity - buffer->capacity)) return false;
    sandbox_shield(self);
    char *start = realloc(buffer->start, capacity);
    if (start) {
        buffer->start = start;
        buffer->capacity = capacity;
    } else {
        sandbox_exceed(self, CLUA_OUT_OF_MEMORY);
    }
    sandbox_unshield(self);
    return start;
}

void sandbox_append(Sandbox *self, Buffer *buffer, const void *bytes, size_t count) {
    if (count == 0) return;
    size_t needed = buffer->count + count;
    if (buffer == &self->output && needed > self->request->reply_bytes_max) {
        sandbox_exceed(self, CLUA_REPLY_TOO_LARGE);
    }
    if (needed > buffer->capacity && !grow(self, buffer, needed)) return;
    memcpy(buffer->start + buffer->count, bytes, count);
    buffer->count = needed;
}

void sandbox_reset_buffer(Buffer *buffer, size_t kept) {
    buffer->count = 0;
    if (buffer->capacity <= kept) return;
    free(buffer->start);
    *buffer = (Buffer){0};
}
