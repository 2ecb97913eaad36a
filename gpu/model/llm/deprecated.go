package llm

// Deprecated: Use [Model.Reset].
func (m *Model) Forget() { m.Reset() }
