// This file parses a PTX module with one kernel. It traps on anything that execute.h does not implement.

static int new_register(kernel *k, u64 value, int bits) {
  return k->reg[k->regs] = (reg){value, ones(bits)}, k->regs++;
}
static void define(kernel *k, char *name, int first, int n) {
  k->symbol[k->symbols++] = (symbol){strdup(name), first, n};
}

// lookup searches backwards, so that the registers of an inner block hide earlier ones.
static int lookup(kernel *k, char *name) {
  char *end;
  if (*name == '-' || *name >= '0' && *name <= '9') {
    u64 v = name[1] == 'f' || name[1] == 'd' ? strtoul(name + 2, &end, 16) : strtoul(name, &end, 0);
    if (*end && *end != 'U') TRAP("bad number %s", name);
    return new_register(k, v, 64);
  }
  for (symbol *s = k->symbol + k->symbols; s-- > k->symbol;) {
    size_t n = strlen(s->name);
    if (strncmp(name, s->name, n)) continue;
    if (!s->count && !name[n]) return s->first;
    if (s->count && name[n] >= '0' && name[n] <= '9' && atoi(name + n) < s->count) return s->first + atoi(name + n);
  }
  TRAP("unknown name %s", name);
}

static int parse_type(const char *word, type *t) {
  if (!strcmp(word, "pred")) return *t = (type){'b', 1}, 1;
  return strchr("bsuf", *word) && word[1] >= '1' && word[1] <= '9' && (*t = (type){*word, atoi(word + 1)}, 1);
}

static void declare(kernel *k, char *text) {
  int space = !strncmp(text, ".reg", 4)     ? -1
              : strstr(text, ".shared")     ? mod_shared
              : !strncmp(text, ".local", 6) ? mod_local
                                            : mod_param;
  u64 align = 8;
  type t = {0};
  for (char *rest, *w = strtok_r(text, " \t\n,", &rest); w; w = strtok_r(0, " \t\n,", &rest)) {
    if (!strcmp(w, ".align")) align = atoi(strtok_r(0, " \t", &rest));
    if (*w == '.') {
      parse_type(w + 1, &t);
      continue;
    }
    char *bracket = strpbrk(w, "<[");
    int n = bracket ? (*bracket = 0, atoi(bracket + 1)) : 0;
    if (space < 0) {
      define(k, w, k->regs, n);
      do new_register(k, POISON & ones(t.bits), t.bits);
      while (--n > 0);
      continue;
    }
    if (k->variables == MAX_VARIABLES) TRAP("too many variables");
    u64 size = bracket && !n ? 48 << 10 : (n ? n : 1) * t.bits / 8;
    if (space == mod_param && !bracket) align = size;
    if (bracket && !n) align = 1024;  // Dynamic shared memory starts at the beginning of the real window.
    variable *v = &k->variable[k->variables++];
    *v = (variable){space, k->variables * WINDOW + align, size,
                    malloc(size * (space == mod_local ? 32 * MAX_WARPS : 1))};
    if (space == mod_shared) v->shadows = calloc(size, sizeof(shadow));
    define(k, w, new_register(k, v->base, 64), 0);
  }
}

static void parse_instruction(kernel *k, char *text) {
  instruction *in = &k->code[k->count++];
  in->text = strdup(text);
  in->line = k->line;
  char *open = strchr(text, '{'), *close = strchr(text, '}'), *rest, *inner, *w = strtok_r(text, " \t\n", &rest);
  if (open)
    for (in->listed = 1; open < close; open++) in->listed += *open == ',';
  if (*w == '@') in->negated = w[1] == '!', in->guard = lookup(k, w + 1 + in->negated), w = strtok_r(0, " \t\n", &rest);
  for (w = strtok_r(w, ".", &inner); strcmp(w, op_names[in->op]);)
    if (++in->op == OP_COUNT) TRAP("unsupported instruction: %s", in->text);
  while ((w = strtok_r(0, ".", &inner))) {
    int m = 0;
    if (parse_type(w, &in->t[in->types])) {
      in->types++;
      continue;
    }
    while (strcmp(w, modifier_names[m]))
      if (++m == MODIFIER_COUNT) TRAP("unsupported modifier: %s", in->text);
    in->modifiers |= 1ul << m;
  }
  if (in->t[0].kind == 'f' && in->t[0].bits < 32 && in->op != op_cvt || HAS(ftz) && in->op != op_ex2)
    TRAP("unsupported type: %s", in->text);
  if (in->op == op_mov && in->listed && rest[strspn(rest, " \t")] != '{') in->listed = -in->listed;  // It packs.
  while ((w = strtok_r(0, " \t\n,{}[]", &rest))) {
    char *plus = strchr(w, '+');
    if (plus) *plus = 0, in->offset = strtol(plus[1] ? plus + 1 : strtok_r(0, " ]", &rest), 0, 0);
    if (in->op == op_bra)
      in->label = strdup(w);
    else if (*w)
      in->r[in->count++] = lookup(k, w);
  }
}

// parse reads a module with one kernel. Call it under setjmp(trapped).
static kernel *parse(const char *ptx) {
  char *text = strdup(ptx), *p;
  size_t most = strlen(text) / 4 + 65536;
  kernel *k = calloc(1, sizeof *k);
  k->code = calloc(most, sizeof *k->code), k->reg = calloc(most, sizeof *k->reg),
  k->symbol = calloc(most, sizeof *k->symbol);
  char *specials[] = {"%tid.x", "%ntid.x", "%ctaid.x", "%nctaid.x"};
  for (int i = 0; i < SPECIALS; i++) define(k, specials[i], new_register(k, 0, 32), 0);
  for (p = text; (p = strstr(p, "//"));) memset(p, ' ', strcspn(p, "\n"));
  if (!(p = strstr(text, ".entry")) || sscanf(p, ".entry %63[^( ]", k->name) != 1) TRAP("no kernel");
  char *dynamic = strstr(text, ".extern .shared"), *required = strstr(p, ".reqntid"), *parameters = strchr(p, '(') + 1;
  if (required) k->threads = atoi(required + 8);
  p = strchr(p, '{'), *strchr(parameters, ')') = 0;
  for (char *rest, *w = strtok_r(parameters, ",", &rest); w; w = strtok_r(0, ",", &rest)) declare(k, w);
  if (dynamic) *strchr(dynamic, ';') = 0, declare(k, dynamic);
  int registers[2] = {0};
  for (int depth = 0;;) {
    p += strspn(p, " \t\n");
    size_t n = strcspn(p, ";:\n");
    if (*p == '{')
      registers[depth++ > 0] = k->symbols, p++;
    else if (*p == '}' && !--depth)
      break;
    else if (*p == '}')
      k->symbols = registers[1], p++;
    else if (!*p)
      TRAP("the kernel has no end");
    else if (!strncmp(p, ".loc", 4) && p[4] <= ' ')
      k->line = atoi(p + strlen(".loc 1 ")), p += strcspn(p, "\n");
    else if (!strncmp(p, ".pragma", 7))
      p += strcspn(p, "\n");
    else if (p[n] == ':')
      p[n] = 0, k->symbol[--most] = (symbol){p, k->count}, p += n + 1;
    else
      n = strcspn(p, ";"), p[n] = 0, *p == '.' ? declare(k, p) : parse_instruction(k, p), p += n + 1;
  }
  for (instruction *in = k->code; in < k->code + k->count; in++)
    if (in->label) {
      symbol *s = k->symbol + most;
      while (strcmp(s->name, in->label))
        if (++s == k->symbol + strlen(ptx) / 4 + 65536) TRAP("unknown label %s", in->label);
      in->target = s->first;
    }
  return k;
}
