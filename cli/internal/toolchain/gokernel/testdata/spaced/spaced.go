// Package spaced has only a misspelt marker.
package spaced

// idlemesh:kernel
func double(n int) int { return 2 * n }
