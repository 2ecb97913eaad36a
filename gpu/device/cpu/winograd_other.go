//go:build !amd64

package cpu

func (o *call) winogradSIMD(_, _, _, _ int) bool { return false }
