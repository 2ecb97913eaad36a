package kernel

// Deprecated: Use [Info.OnCPU].
func (i Info) OnProcessor() bool { return i.OnCPU() }
