package tokenizer

// Deprecated: Use [Tokenizer.SpecialText].
func (t *Tokenizer) Borders() (string, string) { return t.SpecialText() }
