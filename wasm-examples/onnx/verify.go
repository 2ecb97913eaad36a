package main

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/sandbox/guest"
)

// verify runs the model on random samples of an earlier task, until an output differs from the claimed file.
func verify(c *guest.PartialCheck, j *job.Job, session *onnx.Session, samples selection) error {
	for _, i := range c.Draw(samples.count) {
		position := samples.at(i)
		inputs, err := j.ReadAt(position)
		if err != nil {
			return err
		}
		outputs, err := session.Run(inputs...)
		right := true
		for k := 0; k < len(outputs) && right && err == nil; k++ {
			right, err = isClaimed(job.OutputPath(outputs[k].Name, j.Name(position)), outputs[k])
		}
		if err != nil {
			return err
		}
		c.Report(right)
		if !right {
			break
		}
		session.Recycle(outputs...)
	}
	return nil
}

// isClaimed reports whether the claimed output file with the given path holds exactly t.
func isClaimed(path string, t onnx.Tensor) (bool, error) {
	var want bytes.Buffer
	if err := onnx.WriteNPY(&want, t); err != nil {
		return false, err
	}
	var got []byte
	f, err := os.Open(guest.ClaimedOutputs + "/" + path)
	if err == nil {
		defer f.Close()
		got, err = io.ReadAll(io.LimitReader(f, int64(want.Len())+1))
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EISDIR) || errors.Is(err, syscall.ENOTDIR) {
		return false, nil
	}
	return bytes.Equal(got, want.Bytes()), err
}
