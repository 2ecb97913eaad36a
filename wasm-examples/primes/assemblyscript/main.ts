// Primes counts the primes below a million. It exports step, so the node can snapshot it
// between steps.

import { print } from "../../../sandbox/guest/assemblyscript/wasi";

const part = 100000, below = 1000000;

const small = new Array<i32>(); // primes below 2^16, for trial division
let next = 2, primes = 0;

function isPrime(n: i32): bool {
  for (let i = 0; i < small.length && (small[i] as i64) * small[i] <= n; i++) {
    if (n % small[i] == 0) return false;
  }
  if (n < 1 << 16) small.push(n);
  return true;
}

export function step(): bool {
  for (const end = min(next + part, below); next < end; next++) {
    if (isPrime(next)) primes++;
  }
  print("below " + next.toString() + " there are " + primes.toString());
  return next < below;
}
