package weights

import "idlemesh/gpu/kernel"

// Deprecated: Use [Set.Init].
func (s *Set) Draw(seed uint64, gain float64, plain float64) error { return s.Init(seed, gain, plain) }

// Deprecated: Use [Set.Moments].
func (s *Set) Means() uint64 { return s.Moments() }

// Deprecated: Use [Set.ReadMoments].
func (s *Set) ReadMeans() ([]byte, error) { return s.ReadMoments() }

// Deprecated: Use [Set.WriteMoments].
func (s *Set) WriteMeans(off uint64, p []byte) error { return s.WriteMoments(off, p) }

// Deprecated: Use [Set.Step].
func (s *Set) Follow(t int, r AdamW) []kernel.Command { return s.Step(t, r) }

// Deprecated: Use [Set.Gradients].
func (s *Set) Slopes() (kernel.Operand, uint32) { return s.Gradients() }
