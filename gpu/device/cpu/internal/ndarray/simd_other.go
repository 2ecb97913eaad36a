//go:build !amd64

package ndarray

// simdPrimitives returns the plain primitives, because there is no assembly for this architecture.
func simdPrimitives() *primitives { return plainPrimitives() }
