package onnx

import (
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// A Checkpoint is a copy of a session's saved variables on its device. It lasts until the session is closed.
type Checkpoint struct {
	session   *Session
	variables []machine.Variable
}

// NewCheckpoint returns a checkpoint that has no variables before its first Update.
func (s *Session) NewCheckpoint() *Checkpoint { return &Checkpoint{session: s} }

// Update copies the session's state between two runs. It reuses the memory of the last copy, and after an error the
// checkpoint's elements are undefined.
func (c *Checkpoint) Update() error {
	if c.session.program == nil {
		return errClosed
	}
	return abort.Catch(func() { c.variables = c.session.machine.CopyVariables(c.variables, c.session.savedVariables()) })
}

// State passes the checkpoint's copy of each variable to f, until f fails.
func (c *Checkpoint) State(f func(Tensor) error) error { return c.session.export(c.variables, f, nil) }

// StateOnDevice passes the checkpoint's copy of each variable to f, except that it does not download the float32 ones.
// It passes those to onDevice without their data, and with the place and the size in bytes of their elements.
func (c *Checkpoint) StateOnDevice(f func(Tensor) error, onDevice func(Tensor, kernel.Operand, uint64) error) error {
	return c.session.export(c.variables, f, onDevice)
}

// Variables lists where the checkpoint's copies of the variables are on the device.
func (c *Checkpoint) Variables() []Variable { return locate(c.variables) }
