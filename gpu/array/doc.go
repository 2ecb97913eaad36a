// Package array computes with n-dimensional arrays on a module's device, as NumPy does on a CPU.
package array
