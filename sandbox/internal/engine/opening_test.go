package engine

import (
	"bytes"
	"encoding/binary"
	"io"
	"testing"

	gpu "idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
)

// An openingHost has an opening as its only blob.
type openingHost struct {
	sandbox.Host
	opening []byte
}

func (h openingHost) Open(string) (io.ReaderAt, error) { return bytes.NewReader(h.opening), nil }

// Nodes of different releases compare the hashes of openings, and a keeper runs one without knowing its job's version.
func TestAnOpeningHasTheFlagsThatAnOlderNodeWrites(t *testing.T) {
	device := gpu.New(cpu.New(0), 0)
	defer device.Close()
	session := device.Session(0, kernel.Reference{})
	defer session.Close()
	buffer, err := session.Alloc(12)
	if err != nil {
		t.Fatal(err)
	}
	element := func(i uint64) kernel.Operand { return kernel.Operand{Buffer: buffer, Offset: 4 * i} }
	for _, op := range []kernel.Op{kernel.GemmRotated, kernel.GemmHalf} {
		for _, version := range []kernel.Version{kernel.ArrayVersion, kernel.GuardedVersion} {
			var r run
			r.gpu.device, r.life.acc = session, session
			call := []kernel.Command{
				{Op: op, Flags: kernel.TransB, M: 1, N: 1, K: 1, Dst: element(0), A: element(1), B: element(2)},
			}
			selectArithmetic(call, version)
			var opening bytes.Buffer
			if err := r.writeOpening(&opening, [saltSize]byte{}, call); err != nil {
				t.Fatal(err)
			}
			var written kernel.Command
			if _, err := binary.Decode(opening.Bytes()[saltSize:], binary.LittleEndian, &written); err != nil {
				t.Fatal(err)
			}
			if isAsBefore := written.Flags == kernel.TransB; isAsBefore == version.IsGuarded() {
				t.Errorf("kernel %d in version %d is opened with the flags %#x", op, version, written.Flags)
			}

			r.rawHost, r.spec.Opening.Size = openingHost{opening: opening.Bytes()}, int64(opening.Len())
			if _, loaded, err := r.loadOpening(); err != nil || loaded[0].Flags != call[0].Flags {
				t.Errorf("kernel %d in version %d is loaded as %+v: %v", op, version, loaded, err)
			}
		}
	}
}
