// Queens counts the ways to place n queens on a board of n by n squares so that none attacks
// another. It is recursive, and uses Asyncify so that the node can snapshot it mid-recursion.

#include <stdio.h>
#include <stdlib.h>

#include "idlemesh_pause.h"

static int size;

// place counts the placements from a row on, given the attacked columns and diagonals.
static long place(int row, unsigned columns, unsigned left, unsigned right) {
  if (row == size) return 1;
  if (row == 2) mesh_pause(); // pauses a few hundred times over the whole run
  long ways = 0;
  for (unsigned free = ~(columns | left | right) & ((1u << size) - 1); free; free &= free - 1) {
    unsigned queen = free & -free;
    ways += place(row + 1, columns | queen, (left | queen) << 1, (right | queen) >> 1);
  }
  return ways;
}

int main(int argc, char **argv) {
  size = argc > 1 ? atoi(argv[1]) : 12;
  if (size < 1 || size > 20) {
    fprintf(stderr, "queens: want a size from 1 to 20, not %s\n", argv[1]);
    return 1;
  }
  printf("%d queens: ", size);
  printf("%ld ways\n", place(0, 0, 0, 0));
  return 0;
}
