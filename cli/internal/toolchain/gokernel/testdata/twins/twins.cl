// The kernels of twins.go, as both OpenCL C and C. Each writes the row of one item.
#ifdef __OPENCL_VERSION__
#pragma OPENCL FP_CONTRACT OFF
#pragma OPENCL EXTENSION cl_khr_fp64 : enable
#define KERNEL(name, In, Out) \
  kernel void name(global Out *restrict rows, global const In *restrict in, int size)
#define ITEM ((int)get_global_id(0))
#else
#define KERNEL(name, In, Out) \
  __attribute__((noinline)) void name(Out *restrict rows, const In *restrict in, int size, int item_)
#define ITEM item_
#define global
#define constant static const
typedef unsigned char uchar;
typedef unsigned uint;
static inline int max(int a, int b) { return a > b ? a : b; }
#endif

KERNEL(mandelbrot, uchar, int) {
  float step = 3 / (float)size, a = (float)(ITEM % size) * step - 2, b = (float)(ITEM / size) * step - 1.5f;
  int n = 0;
  for (float x = 0, y = 0; n < 500 && x * x + y * y < 4; n++) {
    float next = x * x - y * y + a;
    y = 2 * x * y + b;
    x = next;
  }
  rows[ITEM] = n;
}

KERNEL(smith, uchar, int) {
  global const uchar *a = in + 2 * ITEM * size, *b = a + size;
  int row[256] = {0}, best = 0;
  for (int i = 0; i < size; i++) {
    int diagonal = 0, left = 0;
    for (int j = 0; j < size; j++) {
      left = max(max(diagonal + (a[i] == b[j] ? 2 : -1), max(left, row[j]) - 1), 0);
      diagonal = row[j];
      row[j] = left;
      best = max(best, left);
    }
  }
  rows[ITEM] = best;
}

constant uint round_constants[64] = {
    0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4, 0xab1c5ed5,
    0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe, 0x9bdc06a7, 0xc19bf174,
    0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc, 0x76f988da,
    0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967,
    0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85,
    0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070,
    0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
    0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7, 0xc67178f2,
};

static inline uint right(uint x, int n) { return x >> n | x << (32 - n); }

static inline uint digest(global const uint *prefix, uint nonce) {
  uint w[64];
  for (int i = 0; i < 12; i++) w[i] = prefix[i];
  w[12] = nonce, w[13] = 1u << 31, w[14] = 0, w[15] = 13 * 32;
  for (int i = 16; i < 64; i++) {
    uint x = w[i - 15], y = w[i - 2];
    w[i] = w[i - 16] + (right(x, 7) ^ right(x, 18) ^ x >> 3) + w[i - 7] + (right(y, 17) ^ right(y, 19) ^ y >> 10);
  }
  uint a = 0x6a09e667, b = 0xbb67ae85, c = 0x3c6ef372, d = 0xa54ff53a;
  uint e = 0x510e527f, f = 0x9b05688c, g = 0x1f83d9ab, h = 0x5be0cd19;
  for (int i = 0; i < 64; i++) {
    uint s = h + (right(e, 6) ^ right(e, 11) ^ right(e, 25)) + ((e & f) ^ (~e & g)) + round_constants[i] + w[i];
    uint t = (right(a, 2) ^ right(a, 13) ^ right(a, 22)) + ((a & b) ^ (a & c) ^ (b & c));
    h = g, g = f, f = e, e = d + s, d = c, c = b, b = a, a = s + t;
  }
  return a + 0x6a09e667;
}

KERNEL(search, uint, uint) {
  uint least = ~0u, found = 0;
  for (int i = 0; i < size; i++) {
    uint hash = digest(in, ITEM * size + i);
    if (hash < least) least = hash, found = ITEM * size + i;
  }
  rows[2 * ITEM] = least, rows[2 * ITEM + 1] = found;
}

typedef struct { float x, y, z; } State;

static inline State lorenz(State u, State k, float h, float rho) {
  float x = u.x + h * k.x, y = u.y + h * k.y, z = u.z + h * k.z;
  return (State){10 * (y - x), x * (rho - z) - y, x * y - z * 2.6666667f};
}

KERNEL(ode, uchar, State) {
  const float h = 1.0f / 512, rho = 10 + (float)ITEM / 1024;
  State u = {1, 1, 1};
  for (int t = 0; t < size; t++) {
    State a = lorenz(u, u, 0, rho), b = lorenz(u, a, h / 2, rho), c = lorenz(u, b, h / 2, rho);
    State d = lorenz(u, c, h, rho);
    u.x += (a.x + 2 * (b.x + c.x) + d.x) * 0.00032552084f;
    u.y += (a.y + 2 * (b.y + c.y) + d.y) * 0.00032552084f;
    u.z += (a.z + 2 * (b.z + c.z) + d.z) * 0.00032552084f;
  }
  rows[ITEM] = u;
}

typedef struct { double x, y, z; } Vector;

static inline double nearest(double d) { return d > 14 ? d - 28 : d < -14 ? d + 28 : d; }

KERNEL(lennardJones, Vector, Vector) {
  Vector own = in[ITEM], force = {0, 0, 0};
  for (int j = 0; j < size; j++) {
    double x = nearest(own.x - in[j].x), y = nearest(own.y - in[j].y), z = nearest(own.z - in[j].z);
    double r = x * x + y * y + z * z;
    if (r > 0 && r < 6.25) {
      double a = 1 / r, b = a * a * a, scale = a * b * (48 * b - 24);
      force.x += x * scale, force.y += y * scale, force.z += z * scale;
    }
  }
  rows[ITEM] = force;
}
