// Package tensor x.
package tensor
