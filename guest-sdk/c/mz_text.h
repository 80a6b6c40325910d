// What the sources of the SDK share. Sinks use `mz_sink.h`.
#ifndef MZ_TEXT_H
#define MZ_TEXT_H

#include "mz_sink.h"

bool mz_starts_with(mz_text text, const char *start);
// The text after its first `size` bytes.
mz_text mz_without(mz_text text, size_t size);
// The position of the next such character, or the end of the text.
size_t mz_find(mz_text text, size_t at, char wanted);
// Takes the next field of a JSON object, whose name keeps its quotes. `*at` is 0 before the first.
bool mz_next_field(mz_text object, size_t *at, mz_text *name, mz_text *value);
// Ends the sink if there is no memory. The host then names `limits.memory`.
void *mz_checked(void *memory);
// As `mz_fail`, with a message that has no NUL at its end.
mz_result mz_fail_with(mz_kind kind, const char *code, mz_text message);
// What the host hands over between these two calls stays until the end of the next such pair.
void mz_begin_replies(void);
void mz_end_replies(void);

#endif
