package trial

import (
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// Deprecated: Use [modeltest.Both].
func Both(t testing.TB, typ gguf.Type) ([]byte, map[string]string) { return modeltest.Both(t, typ) }

// Deprecated: Use [modeltest.Device].
type Device = modeltest.Device

// Deprecated: Use [Result].
type Left = Result

// Deprecated: Use [modeltest.Model].
type Model = modeltest.Model

// Deprecated: Use [modeltest.NewDevice].
func NewDevice(t testing.TB, input []byte) modeltest.Device { return modeltest.NewDevice(t, input) }

// Deprecated: Use [modeltest.Pack].
func Pack(typ gguf.Type, v []float32) []byte { return modeltest.Pack(typ, v) }

// Deprecated: Use [modeltest.Small].
func Small(family string, typ gguf.Type) modeltest.Model { return modeltest.Small(family, typ) }

// Deprecated: Use [modeltest.Stories].
func Stories(t testing.TB, dir string, typ gguf.Type) []byte { return modeltest.Stories(t, dir, typ) }
