// Functions of glibc that Swift's Glibc module hides, because it is built without _GNU_SOURCE.
#pragma once

int rk_pipe2(int *ends, int flags) __asm__("pipe2");
// `actions` is a posix_spawn_file_actions_t.
int rk_spawn_closefrom(void *actions, int first) __asm__("posix_spawn_file_actions_addclosefrom_np");
