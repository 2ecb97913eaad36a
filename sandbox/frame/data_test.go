package frame_test

import (
	"bytes"
	"net"
	"testing"

	"idlemesh/sandbox/frame"
)

func TestDecodedDataSurvivesLaterFrames(t *testing.T) {
	a, b := net.Pipe()
	defer a.Close()
	agent, worker := frame.NewConn(a), frame.NewConn(b)
	sent := []frame.Data{{ID: 1, Err: "missing"}}
	for i, n := range []int{frame.Chunk, frame.Chunk, frame.Chunk - 9, 3, frame.Chunk} {
		sent = append(sent, frame.Data{ID: uint32(i + 2), Bytes: bytes.Repeat([]byte{byte(i)}, n)})
	}
	go func() {
		for _, d := range sent {
			agent.Send(frame.TypeData, 1, d)
		}
	}()
	var got []frame.Data
	for range sent {
		f, errReceive := worker.Receive()
		d, err := worker.DecodeData(f, make([]byte, 0, frame.Chunk))
		if errReceive != nil || err != nil {
			t.Fatal(errReceive, err)
		}
		got = append(got, d)
	}
	for i, want := range sent {
		if d := got[i]; d.ID != want.ID || d.Err != want.Err || !bytes.Equal(d.Bytes, want.Bytes) {
			t.Errorf("frame %d has ID %d, error %q and %d wrong bytes", i, d.ID, d.Err, len(d.Bytes))
		}
	}
}

func TestDecodedWritesSurviveLaterFrames(t *testing.T) {
	a, b := net.Pipe()
	defer a.Close()
	worker, agent := frame.NewConn(a), frame.NewConn(b)
	var sent, got []frame.Write
	for i, n := range []int{frame.Chunk, frame.Chunk - 9, 3, frame.Chunk, 0} {
		sent = append(sent, frame.Write{Name: "out/a", Bytes: bytes.Repeat([]byte{byte(i)}, n), End: n == 0})
	}
	go func() {
		for _, w := range sent {
			worker.Send(frame.TypeWrite, 1, w)
		}
	}()
	for range sent {
		f, errReceive := agent.Receive()
		w, err := agent.DecodeWrite(f, nil)
		if errReceive != nil || err != nil {
			t.Fatal(errReceive, err)
		}
		got = append(got, w)
	}
	for i, want := range sent {
		if w := got[i]; w.Name != want.Name || w.End != want.End || !bytes.Equal(w.Bytes, want.Bytes) {
			t.Errorf("frame %d has the name %q, End %v and %d wrong bytes", i, w.Name, w.End, len(w.Bytes))
		}
	}
}
