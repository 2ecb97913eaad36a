// This module is a service that counts its requests.
#include "requests.h"
static char b[4096];
int main(void) { // Echoes each request, until one of four bytes asks for the number of requests.
  int count = 1;
  for (int n; (n = next_request(b, sizeof b)) != 4; count++) respond(b, n);
  respond(b, sprintf(b, "%d", count));
}
