// Correlate reads /in/table, a CSV file of numbers with a header line, and writes the Pearson
// correlation of each pair of columns to /out/correlation.csv. The matmul runs on the device.
#include <math.h>

#include "idlemesh.h"

enum { MAX_COLUMNS = 256 };

static char names[MAX_COLUMNS][64];
static float *cells;
static size_t rows, columns, room, line_number;

_Noreturn static void fail(const char *why, size_t line) {
  fprintf(stderr, "correlate: /in/table:%zu: %s\n", line, why);
  exit(1);
}

// Returns the next line that is not blank, or NULL. It may end with LF, CRLF or CR.
static char *next_line(FILE *in) {
  static char line[1 << 16];
  for (int c = 0; c != EOF;) {
    size_t n = 0;
    line_number++;
    while ((c = getc(in)) != EOF && c != '\n' && c != '\r') {
      if (n == sizeof line - 1) fail("a line of 64 KiB or more", line_number);
      if (c == 0) fail("not UTF-8: save the file as that", line_number);
      line[n++] = c;
    }
    if (c == '\r' && (c = getc(in)) != '\n') ungetc(c, in);
    line[n] = 0;
    char *text = strncmp(line, "\xef\xbb\xbf", 3) ? line : line + 3;
    if (text[strspn(text, " \t")]) return text;
  }
  return NULL;
}

static void read_names(char *line) {
  for (char *name = strtok(line, ",\r\n"); name; name = strtok(NULL, ",\r\n")) {
    if (columns == MAX_COLUMNS) fail("more than 256 columns", 1);
    snprintf(names[columns++], sizeof names[0], "%s", name);
  }
  if (columns == 0) fail("no names of columns", 1);
}

static void read_row(char *line) {
  if ((rows + 1) * columns > room) {
    room = (rows + 1) * columns * 2;
    if (!(cells = realloc(cells, room * sizeof *cells))) fail("too large for the module's memory", line_number);
  }
  char *at = line;
  for (size_t i = 0; i < columns; i++) {
    char *end;
    cells[rows * columns + i] = strtof(at, &end);
    if (end == at) fail("a number is missing", line_number);
    end += strspn(end, " \t");
    if (*end && *end != ',') fail("want numbers with commas between them", line_number);
    at = *end == ',' ? end + 1 : end;
  }
  rows++;
}

// Standardizes each column to mean 0 and sum of squares 1. A constant column becomes 0.
static void standardize(size_t column) {
  double sum = 0, squares = 0;
  for (size_t i = 0; i < rows; i++) sum += cells[i * columns + column];
  for (size_t i = 0; i < rows; i++) {
    double v = cells[i * columns + column] - sum / rows;
    squares += v * v;
  }
  for (size_t i = 0; i < rows; i++) {
    float *cell = &cells[i * columns + column];
    *cell = squares > 0 ? (*cell - sum / rows) / sqrt(squares) : 0;
  }
}

static float *correlate(void) {
  size_t bytes = rows * columns * sizeof *cells, out_bytes = columns * columns * sizeof *cells;
  mesh_buffer table = mesh_alloc(bytes), out = mesh_alloc(out_bytes);
  mesh_must(table && out, "correlate: alloc");
  mesh_must(!mesh_write(table, 0, cells, bytes), "correlate: write");
  mesh_command product = mesh_op_gemm(.dst = mesh_at(out), .a = mesh_at(table), .b = mesh_at(table), .trans_a = 1,
                                      .m = columns, .n = columns, .k = rows);
  mesh_event ev = mesh_submit_all(&product, 1);
  mesh_must(ev && !mesh_wait(ev), "correlate: gemm");
  float *result = malloc(out_bytes);
  mesh_must(!mesh_read(out, 0, result, out_bytes), "correlate: read");
  return result;
}

int main(void) {
  char *line;
  FILE *in = fopen("/in/table", "r");
  if (!in || !(line = next_line(in))) fail("give a CSV file: --input table=FILE", 1);
  read_names(line);
  while ((line = next_line(in))) read_row(line);
  if (rows < 2) fail("fewer than two rows", line_number);
  mesh_progress(0, 1, "multiplying");
  for (size_t i = 0; i < columns; i++) standardize(i);
  float *r = correlate();
  FILE *out = fopen("/out/correlation.csv", "w");
  if (!out) fail("cannot write /out/correlation.csv", 0);
  for (size_t i = 0; i < columns; i++) fprintf(out, ",%s", names[i]);
  for (size_t i = 0; i < columns; i++) {
    fprintf(out, "\n%s", names[i]);
    for (size_t j = 0; j < columns; j++) fprintf(out, ",%.4f", r[i * columns + j]);
  }
  fprintf(out, "\n");
  if (fclose(out)) fail("cannot write /out/correlation.csv", 0);
  mesh_metric("rows", rows);
  mesh_progress(1, 1, "done");
  printf("%zu rows, %zu columns\n", rows, columns);
  return 0;
}
