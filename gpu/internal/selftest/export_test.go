package selftest

var (
	GoldenLine  = goldenLine
	CPUCommands = cpuCommands
	Digest      = digest
)
