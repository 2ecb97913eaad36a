// This module copies its input data to the output copy.
#include <stdio.h>
static char b[1 << 16];
int main(void) {
  FILE *in = fopen("/in/data", "r"), *out = fopen("/out/copy", "w");
  for (size_t n; (n = fread(b, 1, sizeof b, in));) fwrite(b, 1, n, out);
  return fclose(out);
}
