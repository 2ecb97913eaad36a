//go:build !linux

package cmd

// udpBuffers reports that the buffer limits are not checked on this platform.
func udpBuffers() finding { return ok("not checked on this system") }
