package service

import (
	"fmt"
	"io"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
)

// A Range is a part of a device buffer.
type Range struct {
	Buffer       kernel.Buffer
	Offset, Size uint64
}

// Download copies the range to w through the module's memory.
func (r Range) Download(w io.Writer, d kernel.Device) error {
	staging := make([]byte, min(r.Size, stagingBytes))
	for done := uint64(0); done < r.Size; done += stagingBytes {
		part := staging[:min(stagingBytes, r.Size-done)]
		if err := d.Read(r.Buffer, r.Offset+done, part); err != nil {
			return err
		}
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	return nil
}

// minRangeBytes is the size from which WriteTensors returns a tensor as a Range instead of writing it. Smaller tensors
// are written directly, because a task can append only a limited number of device ranges to its files.
const minRangeBytes = 64 << 10

// WriteTensors writes the start of HeldFile, which is a message that creates the service's tensors. It returns the
// ranges of the device that must follow. It runs no kernels, and allocates no buffers.
func (s *Service) WriteTensors(w io.Writer) (rest []Range, err error) {
	var small, large []onnx.Held
	for _, t := range s.workspace.Tensors() {
		if _, isOnDevice := t.OnDevice(); isOnDevice && t.Weight == "" && sizeOf(t) >= minRangeBytes {
			large = append(large, t)
			rest = append(rest, rangeOf(t))
		} else {
			small = append(small, t)
		}
	}
	var commands []byte
	for _, t := range slices.Concat(small, large) {
		commands = appendCreation(commands, t)
	}
	header := appendWords([]byte(contract.MessageMagic), uint64(len(commands)), 0, 0, 0)
	if _, err := w.Write(append(header, commands...)); err != nil {
		return nil, err
	}
	for _, t := range small {
		if err := s.writeElements(w, t); err != nil {
			return nil, err
		}
	}
	return rest, nil
}

func sizeOf(t onnx.Held) uint64 { return uint64(t.Len()) * uint64(t.ElementBytes()) }

func rangeOf(t onnx.Held) Range {
	elements, _ := t.OnDevice()
	return Range{elements.Buffer, elements.Offset, sizeOf(t)}
}

func appendCreation(b []byte, t onnx.Held) []byte {
	if t.Weight != "" {
		b = appendWords(b, contract.CommandLoad, t.ID, wordOf(true), uint64(len(t.Weight)))
		return appendPadded(b, []byte(t.Weight))
	}
	b = appendWords(b, contract.CommandCreate, t.ID, wordOf(false), uint64(t.Type), uint64(len(t.Shape)))
	b = appendShape(b, t.Shape)
	return appendWords(b, contract.CommandWrite, t.ID, 0, sizeOf(t))
}

func (s *Service) writeElements(w io.Writer, t onnx.Held) error {
	if t.Weight != "" {
		return nil
	}
	if _, isOnDevice := t.OnDevice(); isOnDevice {
		return rangeOf(t).Download(w, s.workspace.Device())
	}
	_, err := w.Write(t.Bytes(0, t.Len()))
	return err
}

// Restore gives a new service the state of an earlier one with the same model. It retains the journal.
func (s *Service) Restore(journal []byte, tensors Message) error {
	if err := abort.Catch(func() { s.journal = readJournal(journal) }); err != nil {
		return fmt.Errorf("%s: %w", JournalFile, err)
	}
	return s.restoreTensors(tensors)
}

// restoreTensors executes a HeldFile, which may only load, create and write tensors.
func (s *Service) restoreTensors(m Message) error {
	err := abort.Catch(func() {
		_, commands := parse(m)
		for i := range commands {
			c := &commands[i]
			if !c.changesTensors() || c.operation == contract.CommandRun {
				abort.Errorf("a state cannot have the command %d", c.operation)
			}
			s.execute(c, m, nil)
		}
	})
	if err != nil {
		return fmt.Errorf("%s: %w", HeldFile, err)
	}
	return nil
}
