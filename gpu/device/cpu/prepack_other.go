//go:build !amd64

package cpu

func (b *Backend) readsPrepacked() bool { return false }

func (o *call) multiplyPrepacked() {}
