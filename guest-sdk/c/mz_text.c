// Text that grows, and JSON.
#include "mz_text.h"

#include <stdlib.h>
#include <string.h>
#ifdef __wasm_simd128__
#include <wasm_simd128.h>
#endif

void *mz_checked(void *memory) {
  if (memory == NULL) __builtin_trap();
  return memory;
}

mz_text mz_str(const char *text) { return (mz_text){text, strlen(text)}; }

bool mz_same(mz_text a, mz_text b) {
  if (a.data == NULL || b.data == NULL) return a.data == b.data;
  return a.size == b.size && memcmp(a.data, b.data, a.size) == 0;
}

bool mz_starts_with(mz_text text, const char *start) {
  size_t size = strlen(start);
  return text.size >= size && memcmp(text.data, start, size) == 0;
}

mz_text mz_without(mz_text text, size_t size) {
  return (mz_text){text.data + size, text.size - size};
}

size_t mz_find(mz_text text, size_t at, char wanted) {
#ifdef __wasm_simd128__
  for (v128_t all = wasm_i8x16_splat(wanted); at + 16 <= text.size; at += 16) {
    v128_t same = wasm_i8x16_eq(wasm_v128_load(text.data + at), all);
    if (wasm_v128_any_true(same)) return at + (size_t)__builtin_ctz(wasm_i8x16_bitmask(same));
  }
#endif
  while (at < text.size && text.data[at] != wanted) at++;
  return at < text.size ? at : text.size;
}

void mz_clear(mz_buffer *buffer) { buffer->size = 0; }

void mz_free(mz_buffer *buffer) {
  free(buffer->data);
  *buffer = (mz_buffer){0};
}

mz_text mz_text_of(const mz_buffer *buffer) {
  return (mz_text){buffer->data == NULL ? "" : buffer->data, buffer->size};
}

// Makes room for some bytes at the end, and returns their place.
static char *room(mz_buffer *buffer, size_t size) {
  if (size > buffer->capacity - buffer->size) {
    size_t capacity = buffer->capacity < 128 ? 256 : buffer->capacity * 2;
    if (size > SIZE_MAX / 2 - buffer->size) __builtin_trap();
    if (capacity < buffer->size + size) capacity = buffer->size + size;
    buffer->data = mz_checked(realloc(buffer->data, capacity));
    buffer->capacity = capacity;
  }
  return buffer->data + buffer->size;
}

void mz_add_text(mz_buffer *buffer, mz_text text) {
  if (text.size == 0) return;
  memcpy(room(buffer, text.size), text.data, text.size);
  buffer->size += text.size;
}

void mz_add(mz_buffer *buffer, const char *text) { mz_add_text(buffer, mz_str(text)); }

void mz_add_uint(mz_buffer *buffer, uint64_t number) {
  char digits[20];
  size_t start = sizeof digits;
  do digits[--start] = (char)('0' + number % 10);
  while ((number /= 10) != 0);
  mz_add_text(buffer, (mz_text){digits + start, sizeof digits - start});
}

void mz_add_int(mz_buffer *buffer, int64_t number) {
  if (number < 0) mz_add(buffer, "-");
  mz_add_uint(buffer, number < 0 ? -(uint64_t)number : (uint64_t)number);
}

void mz_add_json(mz_buffer *buffer, mz_text text) {
  // Every byte may become six.
  if (text.size > SIZE_MAX / 8) __builtin_trap();
  char *to = room(buffer, text.size * 6 + 2);
  *to++ = '"';
  for (size_t i = 0; i < text.size; i++) {
    unsigned char c = (unsigned char)text.data[i];
    if (c >= ' ' && c != '"' && c != '\\') {
      *to++ = (char)c;
    } else if (c >= ' ') {
      *to++ = '\\';
      *to++ = (char)c;
    } else {
      const char *digits = "0123456789abcdef";
      memcpy(to, "\\u00", 4);
      to[4] = digits[c >> 4];
      to[5] = digits[c & 15];
      to += 6;
    }
  }
  *to++ = '"';
  buffer->size = (size_t)(to - buffer->data);
}

void mz_add_url(mz_buffer *buffer, mz_text text) {
  for (size_t i = 0; i < text.size; i++) {
    unsigned char c = (unsigned char)text.data[i];
    bool is_plain = (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') ||
                    (c != 0 && strchr("-_.~", c) != NULL);
    const char *digits = "0123456789ABCDEF";
    char escaped[3] = {'%', digits[c >> 4], digits[c & 15]};
    mz_add_text(buffer, is_plain ? (mz_text){text.data + i, 1} : (mz_text){escaped, 3});
  }
}

// ---- JSON --------------------------------------------------------------------------------------

// The position after the JSON string that begins at `at`, or the end of the text.
static size_t after_string(mz_text text, size_t at) {
  for (at++; at < text.size; at++) {
    if (text.data[at] == '"') return at + 1;
    if (text.data[at] == '\\') at++;
  }
  return text.size;
}

// The position after the JSON value that begins at `at`, or the end of the text.
static size_t after_value(mz_text text, size_t at) {
  size_t depth = 0;
  while (at < text.size) {
    char c = text.data[at];
    if (c == '"') {
      at = after_string(text, at);
      if (depth == 0) return at;
      continue;
    }
    if (c == '{' || c == '[') {
      depth++;
    } else if (c == '}' || c == ']') {
      if (depth == 0) return at;
      if (--depth == 0) return at + 1;
    } else if (depth == 0 && (c == ',' || c == ' ' || c == '\n' || c == '\r' || c == '\t')) {
      return at;
    }
    at++;
  }
  return text.size;
}

// The position after white space, commas and colons.
static size_t after_blanks(mz_text text, size_t at) {
  while (at < text.size) {
    char c = text.data[at];
    if (c != ',' && c != ':' && c != ' ' && c != '\n' && c != '\r' && c != '\t') break;
    at++;
  }
  return at;
}

bool mz_next_field(mz_text object, size_t *at, mz_text *name, mz_text *value) {
  if (*at == 0) *at = after_blanks(object, 0) + 1;
  size_t start = after_blanks(object, *at);
  if (start >= object.size || object.data[start] != '"') return false;
  size_t end = after_string(object, start);
  *name = (mz_text){object.data + start, end - start};
  start = after_blanks(object, end);
  if (start >= object.size) return false;
  *at = after_value(object, start);
  *value = (mz_text){object.data + start, *at - start};
  return true;
}

bool mz_next_item(mz_text array, size_t *at, mz_text *item) {
  if (*at == 0) {
    size_t bracket = after_blanks(array, 0);
    if (bracket >= array.size || array.data[bracket] != '[') return false;
    *at = bracket + 1;
  }
  size_t start = after_blanks(array, *at);
  *at = after_value(array, start);
  *item = (mz_text){array.data + start, *at - start};
  return item->size > 0;
}

mz_text mz_field(mz_text object, const char *name) {
  mz_text found, value;
  for (size_t at = 0; mz_next_field(object, &at, &found, &value);) {
    size_t size = strlen(name);
    if (found.size == size + 2 && memcmp(found.data + 1, name, size) == 0) return value;
  }
  return (mz_text){0};
}

// Reads the four digits of `\u`, or returns -1.
static int32_t hex(mz_text text, size_t at) {
  int32_t number = 0;
  if (at + 4 > text.size) return -1;
  for (size_t i = at; i < at + 4; i++) {
    char c = text.data[i];
    int32_t digit = c >= '0' && c <= '9'   ? c - '0'
                    : c >= 'a' && c <= 'f' ? c - 'a' + 10
                    : c >= 'A' && c <= 'F' ? c - 'A' + 10
                                           : -1;
    if (digit < 0) return -1;
    number = number * 16 + digit;
  }
  return number;
}

static void add_utf8(mz_buffer *buffer, uint32_t c) {
  char bytes[4];
  size_t size = c < 0x80 ? 1 : c < 0x800 ? 2 : c < 0x10000 ? 3 : 4;
  for (size_t i = size; i-- > 1; c >>= 6) bytes[i] = (char)(0x80 | (c & 0x3f));
  bytes[0] = (char)(size == 1 ? c : (0xf00 >> size & 0xff) | c);
  mz_add_text(buffer, (mz_text){bytes, size});
}

bool mz_add_unquoted(mz_buffer *buffer, mz_text value) {
  if (value.size < 2 || value.data[0] != '"' || value.data[value.size - 1] != '"') return false;
  mz_text text = {value.data + 1, value.size - 2};
  while (text.size > 0) {
    const char *escape = memchr(text.data, '\\', text.size);
    size_t plain = escape == NULL ? text.size : (size_t)(escape - text.data);
    mz_add_text(buffer, (mz_text){text.data, plain});
    if (text.size - plain < 2) return true;
    char c = text.data[plain + 1];
    text = mz_without(text, plain + 2);
    if (c != 'u') {
      const char *letters = "bfnrt", *found = memchr(letters, c, 5);
      char meant = found == NULL ? c : "\b\f\n\r\t"[found - letters];
      mz_add_text(buffer, (mz_text){&meant, 1});
      continue;
    }
    int32_t unit = hex(text, 0), low = -1;
    if (unit < 0) return true;
    text = mz_without(text, 4);
    if (unit >= 0xd800 && unit < 0xdc00 && mz_starts_with(text, "\\u")) low = hex(text, 2);
    if (low >= 0xdc00 && low < 0xe000) {
      unit = 0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00);
      text = mz_without(text, 6);
    }
    // Half of a pair is no character.
    add_utf8(buffer, unit >= 0xd800 && unit < 0xe000 ? 0xfffd : (uint32_t)unit);
  }
  return true;
}
