// The twins map their inputs, and write their results as raw numbers.
#include <fcntl.h>
#include <math.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

// load returns a private copy of the last size bytes of a file, which leaves out the header of a .npy file.
static inline void *load(const char *path, size_t size) {
  int file = open(path, O_RDONLY);
  if (file < 0) perror(path), exit(1);
  size_t end = lseek(file, 0, SEEK_END);
  return (char *)mmap(nullptr, end, PROT_READ | PROT_WRITE, MAP_PRIVATE, file, 0) + end - size;
}

static inline int save(const char *path, const void *data, size_t size) {
  FILE *file = fopen(path, "wb");
  return fwrite(data, 1, size, file) != size || fclose(file);
}

static inline int min(int a, int b) { return a < b ? a : b; }
static inline int max(int a, int b) { return a > b ? a : b; }
