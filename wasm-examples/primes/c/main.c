// Primes counts the primes below a million. It exports step, so the node can snapshot it
// between steps.

#include <stdbool.h>
#include <stdio.h>

enum { part = 100000, below = 1000000 };

static int small[1 << 16], smalls; // primes below 2^16, for trial division
static int next = 2, primes;

static bool is_prime(int n) {
  for (int i = 0; i < smalls && (long long)small[i] * small[i] <= n; i++)
    if (n % small[i] == 0) return false;
  if (n < 1 << 16) small[smalls++] = n;
  return true;
}

__attribute__((export_name("step"))) bool step(void) {
  for (int end = next + part < below ? next + part : below; next < end; next++) primes += is_prime(next);
  printf("below %d there are %d\n", next, primes);
  fflush(stdout); // a WASI reactor never calls exit, which would flush stdout
  return next < below;
}
