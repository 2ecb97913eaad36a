// Package tensorhost connects the tensor service to the files and the device of a task.
//
// The modules tensors and onnx share it.
package tensorhost

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/gpu/model/onnx/service"
	"idlemesh/sandbox/guest"
)

// Start returns the service for the task's model, with the state of an earlier job if the task has one as an input.
func Start(flags job.Flags) (*service.Service, error) {
	j, err := job.Open(nil, Open)
	if err != nil {
		return nil, err
	}
	target := flags.Target(guest.GPUBackend(), guest.KernelVersion())
	w, err := j.Model.NewWorkspace(target, guest.Device{})
	if err != nil {
		return nil, err
	}
	s := service.New(w)
	journal, err := os.ReadFile("/in/" + service.JournalFile)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	} else if err != nil {
		return nil, err
	}
	tensors, done, err := Open(service.HeldFile)
	if err != nil {
		return nil, err
	}
	defer done()
	return s, s.Restore(journal, s.MessageIn(tensors))
}

// Open opens an input of the task. It is a job.Opener.
func Open(name string) (onnx.File, func(), error) {
	f, err := os.Open("/in/" + name)
	if err != nil {
		return onnx.File{}, nil, fmt.Errorf("%w: submit it with --input %s=FILE", err, name)
	}
	size, err := f.Seek(0, io.SeekEnd)
	return onnx.File{SectionReader: io.NewSectionReader(f, 0, size), Path: "/in/" + name}, func() { f.Close() }, err
}

// Save writes the service's journal and tensors to /out. If it can, it has the node append the large tensors straight
// from the device.
func Save(s *service.Service) error {
	var direct []service.Range
	err := create(service.HeldFile, func(w io.Writer) error {
		rest, err := s.WriteTensors(w)
		if guest.HasDeviceRequests() {
			direct = rest
			return err
		}
		for _, r := range rest {
			if err == nil {
				err = r.Download(w, guest.Device{})
			}
		}
		return err
	})
	for _, r := range direct {
		if err == nil {
			err = guest.Device{}.AppendToOutput("/out/"+service.HeldFile, r.Buffer, r.Offset, r.Size)
		}
	}
	if err != nil {
		return err
	}
	return create(service.JournalFile, s.WriteJournal)
}

func create(name string, write func(io.Writer) error) error {
	f, err := os.Create("/out/" + name)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriter(f)
	return errors.Join(write(buffered), buffered.Flush(), f.Close())
}
