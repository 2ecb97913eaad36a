// This part of idlemesh.h adds notes to the device's error messages. The device cannot do so, because transcripts
// record its messages.

static inline int mesh__in_word(char c) {
  return ('0' <= c && c <= '9') || ('A' <= c && c <= 'Z') || ('a' <= c && c <= 'z');
}

// mesh__mentions reports whether the message contains the first n bytes of the phrase as whole words.
static inline int mesh__mentions(const char *message, const char *phrase, size_t n) {
  for (const char *at = message; *at; at++) {
    if (!strncmp(at, phrase, n) && (at == message || !mesh__in_word(at[-1])) && !mesh__in_word(at[n])) return 1;
  }
  return 0;
}

// mesh__append appends up to n bytes to text, as far as they fit in its size.
static inline void mesh__append(char *text, size_t size, const char *more, size_t n) {
  size_t left = size - 1 - strlen(text);
  strncat(text, more, n < left ? n : left);
}

// mesh__explain writes the message and its notes to text.
static inline void mesh__explain(char *text, size_t size, const char *message) {
  int notes = 0;
  text[0] = 0;
  mesh__append(text, size, message, size);
  for (const mesh__note *fields = mesh__field_notes; fields->phrase; fields++) {
    if (!strstr(message, fields->phrase)) continue;
    for (const char *note = fields->text; *note; note += strspn(note, ",")) {
      size_t length = strcspn(note, ",");
      if (mesh__mentions(message, note, strcspn(note, " "))) {
        mesh__append(text, size, notes++ ? "; " : " (", size);
        mesh__append(text, size, note, length);
      }
      note += length;
    }
  }
  for (const mesh__note *hint = mesh__hints; hint->phrase; hint++) {
    if (!mesh__mentions(message, hint->phrase, strlen(hint->phrase))) continue;
    mesh__append(text, size, notes++ ? "; " : " (", size);
    mesh__append(text, size, hint->text, size);
  }
  // A mesh_buffer is an integer, so mesh_map cannot tell one from a number.
  if (strstr(message, "it reads outside its inputs") || strstr(message, "it uses an address that is not aligned")) {
    mesh__append(text, size, notes++ ? "; " : " (", size);
    mesh__append(text, size, "each pointer parameter needs mesh_input(buffer, size), not the buffer itself", size);
  }
  if (notes) mesh__append(text, size, ")", size);
}
