package grammar

// Deprecated: Use [State.Accepting].
func (s *State) Whole() bool { return s.Accepting() }
