// This file has the convolution and pooling kernels.

// An axis is the geometry of a sliding window along one image axis.
typedef struct {
  long in, out, taps, stride, pad, dilation;
} axis;

static axis over(const call *x, uint i) {
  axis v = {x->p[i], x->p[2 + i], x->p[4] >> 16 * i & 0xffff, x->p[5] >> 16 * i & 0xffff, x->p[6] >> 16 * i & 0xffff,
            max(x->p[7] >> 16 * i & 0xffff, 1u)};
  return v;
}

// inside returns the first filter tap that falls inside the image, for the window that begins at start. It
// stores the end of that range of taps in *end.
static long inside(const axis *v, long start, long *end) {
  *end = min(v->taps, start < v->in ? (v->in - start + v->dilation - 1) / v->dilation : 0);
  return start < 0 ? (v->dilation - 1 - start) / v->dilation : 0;
}

// A tap is a position in a filter or a window.
typedef struct {
  long plane, y, x;
} tap;

// tap_at returns the i-th tap of planes with the given height and width. Only a sliced launch pays for the divisions.
INLINE tap tap_at(size_t i, long high, long wide) {
  tap k = {0, 0, 0};
  if (i) k.plane = i / wide / high, k.y = i / wide % high, k.x = i % wide;
  return k;
}

INLINE void next_tap(tap *k, long high, long wide) {
  if (++k->x == wide) k->x = 0, k->y++;
  if (k->y == high) k->y = 0, k->plane++;
}

KERNEL(conv2d) {
  axis v = over(&x, 0), h = over(&x, 1);
  size_t i = thread_id(&x), places = v.out * h.out;
  if (i >= area(&x) * places) return;
  uint groups = max(x.l, 1u), channels = x.k / groups, filter = i / places % x.n;
  long top = i / h.out % v.out * v.stride - v.pad, left = i % h.out * h.stride - h.pad;
  a += (i / places / x.n * x.k + filter / (x.n / groups) * channels) * v.in * h.in;
  b += (size_t)filter * channels * v.taps * h.taps;
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, channels * v.taps * h.taps, DEPTH);
  float sum = resume(&u, 0, 0), part = 0;
  uint chained = 0;
  tap k = tap_at(u.from, v.taps, h.taps);
  for (uint j = u.from; j < u.to; j++, next_tap(&k, v.taps, h.taps)) {
    long py = top + k.y * v.dilation, px = left + k.x * h.dilation;
    part = fma(b[j], py >= 0 && py < v.in && px >= 0 && px < h.in ? a[(k.plane * v.in + py) * h.in + px] : 0, part);
    if (++chained == DEPTH) sum += part, part = 0, chained = 0;
  }
  suspend(&u, sum += part);
  if (c) sum += c[filter];
  dst[i] = canon(activate(x.flags, sum));
}

// conv2d_wide computes a convolution with many filters as an implicit GEMM. Each column of the im2col matrix
// holds the input window of one output pixel.
KERNEL(conv2d_wide) {
  local float ta[DEEP][TILE + 4], tb[DEEP][TILE + 4];
  axis v = over(&x, 0), h = over(&x, 1);
  uint groups = max(x.l, 1u), channels = x.k / groups, filters = x.n / groups, taps = v.taps * h.taps, depth = channels * taps;
  size_t places = v.out * h.out, columns = x.m * places, across = (columns + TILE - 1) / TILE, down = (filters + TILE - 1) / TILE;
  size_t c0 = group_id(&x) % across * TILE, r0 = group_id(&x) / across % down * TILE;
  size_t group = group_id(&x) / across / down;
  uint t = get_local_id(0), ty = t / SIDE * 4, tx = t % SIDE * 4;
  size_t own = min(c0 + t % TILE, columns - 1), place = own % places; // the column that this thread loads
  long top = place / h.out * v.stride - v.pad, left = place % h.out * h.stride - h.pad;
  a += (own / places * x.k + group * channels) * v.in * h.in;
  b += group * filters * depth;
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, depth, DEPTH);
  float part[16] = {0}, all[16];
  resume16(&u, all);
  for (uint k0 = u.from; k0 < u.to; k0 += DEEP) {
    for (uint i = t; i < TILE * DEEP; i += SIZE) {
      uint r = i / DEEP, ka = k0 + i % DEEP, kb = k0 + i / TILE, at = kb % taps;
      long py = top + at / (uint)h.taps * v.dilation, px = left + at % (uint)h.taps * h.dilation;
      ta[i % DEEP][r] = r0 + r < filters && ka < depth ? b[(r0 + r) * depth + ka] : 0;
      tb[i / TILE][i % TILE] = kb < depth && py >= 0 && py < v.in && px >= 0 && px < h.in ? a[(kb / taps * v.in + py) * h.in + px] : 0;
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    multiply(ta, tb, ty, tx, part);
    barrier(CLK_LOCAL_MEM_FENCE);
    if ((k0 + DEEP) % DEPTH == 0 || k0 + DEEP >= depth) flush_partial(part, all);
  }
  suspend16(&u, all);
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    size_t filter = group * filters + r0 + ty + i / 4, column = c0 + tx + i % 4;
    if (r0 + ty + i / 4 >= filters || column >= columns) continue;
    float sum = c ? all[i] + c[filter] : all[i];
    dst[(column / places * x.n + filter) * places + column % places] = canon(activate(x.flags, sum));
  }
}

// first_tap returns the first filter tap that touches the given input position in any window, and stores the end of
// the range of such taps in *end. The step parameter is the distance between those taps. The back parameter is the
// modular inverse of the dilation modulo step, after dividing stride and dilation by their GCD.
static long first_tap(const axis *v, long place, long step, long back, long *end) {
  long at = place + v->pad, common = v->stride / step, behind = at - (v->out - 1) * v->stride;
  *end = at % common ? 0 : min(v->taps, at / v->dilation + 1);
  long first = at / common % step * back % step, least = behind > 0 ? (behind + v->dilation - 1) / v->dilation : 0;
  return first < least ? first + (least - first + step - 1) / step * step : first;
}

INLINE uint count_taps(long first, long end, uint step) { return end > first ? (uint)(end - first - 1) / step + 1 : 0; }

// conv2d_back_data receives in q the step and back arguments of first_tap for both axes.
KERNEL(conv2d_back_data) {
  axis v = over(&x, 0), h = over(&x, 1);
  size_t i = thread_id(&x), plane = v.in * h.in, places = v.out * h.out;
  if (i >= (size_t)x.m * x.k * plane) return;
  uint groups = max(x.l, 1u), channels = x.k / groups, filters = x.n / groups, channel = i / plane % x.k;
  size_t image = i / plane / x.k, first = channel / channels * filters;
  long py = i / h.in % v.in, px = i % h.in, y1, x1;
  long y0 = first_tap(&v, py, x.q[0], x.q[2], &y1), x0 = first_tap(&h, px, x.q[1], x.q[3], &x1);
  uint high = count_taps(y0, y1, x.q[0]), wide = count_taps(x0, x1, x.q[1]);
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, (size_t)filters * high * wide, 1);
  float sum = resume(&u, 0, 0);
  tap k = tap_at(u.from, high, wide);
  for (size_t j = u.from; j < u.to; j++, next_tap(&k, high, wide)) {
    size_t f = first + k.plane;
    long ky = y0 + k.y * x.q[0], kx = x0 + k.x * x.q[1];
    long oy = (py + v.pad - ky * v.dilation) / v.stride, ox = (px + h.pad - kx * h.dilation) / h.stride;
    sum = fma(a[(image * x.n + f) * places + oy * h.out + ox],
              b[((f * channels + channel % channels) * v.taps + ky) * h.taps + kx], sum);
  }
  suspend(&u, sum);
  dst[i] = canon(sum);
}

// conv2d_back_filter has one thread per filter weight. It continues the weight's chain over the q[0]-th run of q[1]
// output positions, which are numbered by image, row and column.
KERNEL(conv2d_back_filter) {
  axis v = over(&x, 0), h = over(&x, 1);
  size_t i = thread_id(&x), places = v.out * h.out;
  uint groups = max(x.l, 1u), channels = x.k / groups;
  size_t filter = i / h.taps / v.taps / channels;
  if (filter >= x.n) return;
  size_t channel = filter / (x.n / groups) * channels + i / h.taps / v.taps % channels;
  long top = i / h.taps % v.taps * v.dilation - v.pad, left = i % h.taps * h.dilation - h.pad;
  size_t from = (size_t)x.q[0] * x.q[1], image = from / places;
  long oy = from % places / h.out, ox = from % h.out;
  float sum = x.q[0] ? dst[i] : 0;
  for (uint j = 0; j < x.q[1] && image < x.m; j++) {
    long py = oy * v.stride + top, px = ox * h.stride + left;
    if (py >= 0 && py < v.in && px >= 0 && px < h.in)
      sum = fma(b[(image * x.n + filter) * places + oy * h.out + ox],
                a[((image * x.k + channel) * v.in + py) * h.in + px], sum);
    if (++ox == h.out) ox = 0, oy++;
    if (oy == v.out) oy = 0, image++;
  }
  dst[i] = canon(sum);
}

KERNEL(pool2d) {
  axis v = over(&x, 0), h = over(&x, 1);
  size_t i = thread_id(&x), places = v.out * h.out;
  if (i >= x.m * places) return;
  long top = i / h.out % v.out * v.stride - v.pad, left = i % h.out * h.stride - h.pad, y1, x1;
  long y0 = inside(&v, top, &y1), x0 = inside(&h, left, &x1);
  a += i / places * v.in * h.in;
  long high = max(y1 - y0, 0l), wide = max(x1 - x0, 0l);
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, high * wide, 1);
  float sum = resume(&u, 0, 0), most = resume(&u, 1, -INFINITY);
  tap k = tap_at(u.from, high, wide);
  for (size_t j = u.from; j < u.to; j++, next_tap(&k, high, wide)) {
    float w = a[(top + (y0 + k.y) * v.dilation) * h.in + left + (x0 + k.x) * h.dilation];
    sum += w;
    most = join(LARGEST, most, w);
  }
  suspend(&u, sum), suspend(&u, most);
  switch (x.p[8]) {
  case 2: sum /= (float)((y1 - y0) * (x1 - x0)); break;
  case 3: sum = most; break;
  default: sum /= (float)(v.taps * h.taps);
  }
  dst[i] = canon(sum);
}

KERNEL(im2col) {
  axis v = over(&x, 0), h = over(&x, 1);
  size_t i = thread_id(&x), places = v.out * h.out;
  tap k = tap_at(i / places / x.m, v.taps, h.taps);
  if (k.plane >= x.k) return;
  long py = i / h.out % v.out * v.stride - v.pad + k.y * v.dilation, px = i % h.out * h.stride - h.pad + k.x * h.dilation;
  global const uint *plane = (global const uint *)a + (i / places % x.m * x.k + k.plane) * v.in * h.in;
  ((global uint *)dst)[i] = py >= 0 && py < v.in && px >= 0 && px < h.in ? plane[py * h.in + px] : 0;
}

// col2im has one thread per pixel, and the extra arguments of conv2d_back_data.
KERNEL(col2im) {
  axis v = over(&x, 0), h = over(&x, 1);
  size_t i = thread_id(&x), plane = v.in * h.in, channel = i / plane % x.k, image = i / plane / x.k;
  if (image >= x.m) return;
  long py = i / h.in % v.in, px = i % h.in, y1, x1;
  long y0 = first_tap(&v, py, x.q[0], x.q[2], &y1), x0 = first_tap(&h, px, x.q[1], x.q[3], &x1);
  uint high = count_taps(y0, y1, x.q[0]), wide = count_taps(x0, x1, x.q[1]);
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, (size_t)high * wide, 1);
  float sum = resume(&u, 0, 0);
  tap k = tap_at(u.from, high, wide);
  for (size_t j = u.from; j < u.to; j++, next_tap(&k, high, wide)) {
    long ky = y0 + k.y * x.q[0], kx = x0 + k.x * x.q[1];
    long oy = (py + v.pad - ky * v.dilation) / v.stride, ox = (px + h.pad - kx * h.dilation) / h.stride;
    sum += a[((((channel * v.taps + ky) * h.taps + kx) * x.m + image) * v.out + oy) * h.out + ox];
  }
  suspend(&u, sum);
  dst[i] = canon(sum);
}
