//go:build !linux

package worker

// osConfinement does nothing on this platform. Adverts list all sandbox layers as missing.
type osConfinement struct{ noConfinement }
