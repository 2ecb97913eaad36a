// This file has the transforms of Winograd's F(4×4, 3×3) convolution. Each thread has one tile of one channel.

// A winograd_tile is the position of a tile's first output.
typedef struct {
  size_t plane, channel;
  long top, left;
} winograd_tile;

static winograd_tile own_winograd_tile(const call *x) {
  size_t rows = (x->p[2] + 3) / 4, columns = (x->p[3] + 3) / 4;
  size_t channel = thread_id(x) / x->l, t = thread_id(x) % x->l + x->p[8];
  return (winograd_tile){t / columns / rows * x->n + channel, channel, t / columns % rows * 4, t % columns * 4};
}

// input_transform transforms six elements in place, which are step apart.
INLINE void input_transform(float *d, uint step) {
  float d0 = d[0], d1 = d[step], d2 = d[2 * step], d3 = d[3 * step], d4 = d[4 * step], d5 = d[5 * step];
  float p = fma(-4.0f, d2, d4), q = fma(-4.0f, d1, d3), r = d4 - d2, s = d3 - d1;
  d[0] = fma(4.0f, d0 - d2, r), d[step] = p + q, d[2 * step] = p - q;
  d[3 * step] = fma(2.0f, s, r), d[4 * step] = fma(-2.0f, s, r), d[5 * step] = fma(-4.0f, s, d5 - d3);
}

// output_transform replaces the first four of six elements, which are step apart.
INLINE void output_transform(float *m, uint step) {
  float p = m[step] + m[2 * step], q = m[step] - m[2 * step];
  float r = m[3 * step] + m[4 * step], s = m[3 * step] - m[4 * step];
  m[0] = m[0] + p + r, m[step] = fma(2.0f, s, q), m[2 * step] = fma(4.0f, r, p);
  m[3 * step] = fma(8.0f, s, q) + m[5 * step];
}

KERNEL(winograd_input) {
  if (thread_id(&x) >= (size_t)x.n * x.l) return;
  winograd_tile t = own_winograd_tile(&x);
  axis v = over(&x, 0), h = over(&x, 1);
  a += t.plane * v.in * h.in;
  float d[36];
#pragma unroll
  for (uint i = 0; i < 36; i++) {
    long py = t.top + i / 6 - v.pad, px = t.left + i % 6 - h.pad;
    d[i] = py >= 0 && py < v.in && px >= 0 && px < h.in ? a[py * h.in + px] : 0;
  }
#pragma unroll
  for (uint i = 0; i < 6; i++) input_transform(d + 6 * i, 1);
#pragma unroll
  for (uint j = 0; j < 6; j++) input_transform(d + j, 6);
#pragma unroll
  for (uint i = 0; i < 36; i++) dst[(size_t)i * x.p[9] + thread_id(&x)] = canon(d[i]);
}

KERNEL(winograd_output) {
  if (thread_id(&x) >= (size_t)x.n * x.l) return;
  winograd_tile t = own_winograd_tile(&x);
  long high = x.p[2], wide = x.p[3];
  dst += t.plane * high * wide;
  float m[36];
#pragma unroll
  for (uint i = 0; i < 36; i++) m[i] = a[(size_t)i * x.p[9] + thread_id(&x)];
#pragma unroll
  for (uint j = 0; j < 6; j++) output_transform(m + j, 6);
#pragma unroll
  for (uint i = 0; i < 4; i++) output_transform(m + 6 * i, 1);
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    long py = t.top + i / 4, px = t.left + i % 4;
    float sum = m[i / 4 * 6 + i % 4];
    if (c) sum += c[t.channel];
    if (py < high && px < wide) dst[py * wide + px] = canon(activate(x.flags, sum));
  }
}
