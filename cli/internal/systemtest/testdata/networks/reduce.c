// This module runs as many all-reduces of 64 KiB as its argument says.
#include "requests.h"
static char call[2 + (1 << 16)] = {4}, reply[sizeof call];
int main(int argc, char **argv) {
  next_request(reply, sizeof reply);
  for (int rounds = atoi(argv[1]); rounds > 0 && !reply[0]; rounds--) {
    respond(call, sizeof call);
    next_request(reply, sizeof reply);
  }
  return reply[0];
}
