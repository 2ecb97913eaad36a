package snapshot_test

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

var state = snapshot.State{Ran: "test 1", Module: [32]byte{1}, Fuel: 7, Slept: -1, Random: []byte("chacha"),
	Globals: []uint64{1 << 63, 0}, Memory: 20_000,
	Streams: []snapshot.Stream{{Name: "stdout", Size: 3}}, Log: []snapshot.Line{{Level: 1, Text: "line"}},
	Metrics: map[string]float64{"loss": 0.5},
	Files:   []snapshot.File{{Inode: 9, Parent: 3, Name: "f", Size: 5}}, Inode: 9, Open: []snapshot.Open{
		{FD: 4, Inode: 9, Path: "out/f", Reads: true},
	},
	Device: &kernel.Held{Last: 2, Buffers: []kernel.HeldBuffer{{Handle: 2, Size: 8}}}}

// memory returns contents with both all-zero and non-zero pages.
func memory() []byte {
	b := make([]byte, state.Memory)
	copy(b[5000:], "something")
	b[len(b)-1] = 1
	return b
}

func written(t testing.TB, s snapshot.State, pieces ...[]byte) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := snapshot.NewWriter(&b, s)
	for _, p := range pieces {
		if err == nil {
			_, err = w.Write(p)
		}
	}
	if err = errors.Join(err, w.Flush()); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestRoundTrip(t *testing.T) {
	b := written(t, state, memory(), []byte("out"), nil, make([]byte, 100_000))
	if len(b) > 10_000 {
		t.Errorf("snapshot has %d bytes; zero pages were not omitted", len(b))
	}
	r, s, err := snapshot.NewReader(bytes.NewReader(b))
	if err != nil || !reflect.DeepEqual(s, state) {
		t.Fatalf("state = %+v, %v", s, err)
	}
	for i, want := range [][]byte{memory(), []byte("out"), nil, make([]byte, 100_000)} {
		got := bytes.Repeat([]byte{7}, len(want)) // Read must overwrite old data, even with zeros
		nonZero, err := r.Read(got)
		if err != nil || !bytes.Equal(got, want) || nonZero != (i < 2) {
			t.Errorf("piece %d: %v, nonZero %v", i, err, nonZero)
		}
	}
	if err := r.End(); err != nil {
		t.Error(err)
	}
}

func TestMalformedSnapshotsAreRejected(t *testing.T) {
	good := written(t, state, memory())
	read := func(b []byte, n int) error {
		r, _, err := snapshot.NewReader(bytes.NewReader(b))
		if err == nil {
			_, err = r.Read(make([]byte, n))
		}
		if err == nil {
			err = r.End()
		}
		return err
	}
	for name, tc := range map[string]struct {
		b    []byte
		n    int
		want string
	}{
		"nothing":        {nil, 0, "missing magic string"},
		"something else": {[]byte(strings.Repeat("x", 100)), 0, "missing magic string"},
		"half":           {good[:len(good)-5000], len(memory()), "truncated data"},
		"half a state":   {good[:60], 0, "truncated data"},
		"a state of 2^60": {
			append([]byte("idlemesh snapshot 1\n"), 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x10), 0,
			"invalid state size",
		},
		"trailing byte":   {append(bytes.Clone(good), 1), len(memory()), "trailing data"},
		"a smaller piece": {good, len(memory()) - 1, "bytes of memory left"},
		"malformed state": {append([]byte("idlemesh snapshot 1\n"), 1, 0xff), 0, "state:"},
	} {
		if err := read(tc.b, tc.n); !errors.Is(err, snapshot.ErrFormat) || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A checker rejects a result for ErrFormat, and tries again after any other error.
func TestOnlyBadDataIsBlamedOnTheSnapshot(t *testing.T) {
	small, contents := state, []byte("memoryout")
	small.Memory = uint64(len("memory"))
	good := written(t, small, contents)
	readers := map[string]func(io.Reader) error{
		"Reader": func(source io.Reader) error {
			r, _, err := snapshot.NewReader(source)
			if err != nil {
				return err
			}
			if _, err := r.Read(make([]byte, len(contents))); err != nil {
				return err
			}
			return r.End()
		},
		"Equal": func(source io.Reader) error {
			_, err := snapshot.Equal(bytes.NewReader(good), source)
			return err
		},
	}
	overflow, errDisk := bytes.Repeat([]byte{0xff}, 11), errors.New("the disk has failed")
	for name, read := range readers {
		for at := range len(good) + 1 {
			err := read(bytes.NewReader(slices.Concat(good[:at], overflow, good[at:])))
			if err != nil && !errors.Is(err, snapshot.ErrFormat) {
				t.Errorf("%s, with an overflow at byte %d: %v", name, at, err)
			}
			err = read(io.MultiReader(bytes.NewReader(good[:at]), iotest.ErrReader(errDisk)))
			if !errors.Is(err, errDisk) || errors.Is(err, snapshot.ErrFormat) {
				t.Errorf("%s, with a failed read at byte %d: %v", name, at, err)
			}
		}
	}
}

func TestWriterEnforcesMax(t *testing.T) {
	w, err := snapshot.NewWriter(io.Discard, state)
	if err != nil {
		t.Fatal(err)
	}
	p := bytes.Repeat([]byte{1}, 256<<20)
	for range 3 {
		if _, err := w.Write(p); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := w.Write(p); !errors.Is(err, snapshot.ErrFull) {
		t.Errorf("more than Max: %v", err)
	}
}

func FuzzReader(f *testing.F) {
	f.Add(written(f, state, memory(), []byte("out")))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, s, err := snapshot.NewReader(bytes.NewReader(b))
		if err != nil {
			return
		}
		p, at := make([]byte, min(s.Memory, 1<<20)), r.Offset()
		if _, err := r.Read(p); err != nil {
			return
		}
		again := make([]byte, len(p))
		direct := snapshot.ContentsAt(io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))), at)
		if _, err := direct.Read(again); err != nil || !bytes.Equal(p, again) || direct.Offset() != r.Offset() {
			t.Fatalf("memory differs when it is read at its offset: %v", err)
		}
		r, same, err := snapshot.NewReader(bytes.NewReader(written(t, s, p)))
		if err != nil || same.Memory != s.Memory || len(same.Files) != len(s.Files) {
			t.Fatalf("state after a round trip = %+v, %v", same, err)
		}
		q := make([]byte, len(p))
		if _, err := r.Read(q); err != nil || !bytes.Equal(p, q) {
			t.Fatalf("memory differs after a round trip: %v", err)
		}
	})
}

func TestEqualComparesOnlyTheGuestsState(t *testing.T) {
	ours := written(t, state, memory(), []byte("out"))
	changed := func(change func(*snapshot.State), pieces ...[]byte) []byte {
		s := state
		change(&s)
		return written(t, s, pieces...)
	}
	same, other := func(*snapshot.State) {}, memory()
	other[12_345] = 1
	for name, tc := range map[string]struct {
		theirs []byte
		want   bool
	}{
		"the same":        {ours, true},
		"another release": {changed(func(s *snapshot.State) { s.Ran = "test 2" }, memory(), []byte("out")), true},
		"an ignored stream": {changed(func(s *snapshot.State) {
			s.Streams = []snapshot.Stream{{Name: "events", Size: 2}, state.Streams[0]}
		}, memory(), []byte("ev"), []byte("out")), true},
		"one byte of memory": {changed(same, other, []byte("out")), false},
		"other output":       {changed(same, memory(), []byte("OUT")), false},
		"more contents":      {changed(same, memory(), []byte("out"), make([]byte, 1)), false},
		"other fuel":         {changed(func(s *snapshot.State) { s.Fuel++ }, memory(), []byte("out")), false},
	} {
		got, err := snapshot.Equal(bytes.NewReader(ours), bytes.NewReader(tc.theirs), "events")
		if err != nil || got != tc.want {
			t.Errorf("%s: Equal = %v, %v", name, got, err)
		}
	}
}

// committed returns a snapshot of a traced run, and its commitment.
func committed(t testing.TB) ([]byte, trace.Commitment) {
	s := state
	s.Trace, s.Streams = &trace.State{Steps: 7}, []snapshot.Stream{{Name: "stdout", Size: 3}}
	s.Files, s.Device, s.Log = nil, nil, nil
	printed := snapshot.NewPrinted()
	printed.Add("stdout", []byte("out"))
	c, err := snapshot.Commit(s, printed, func(w io.Writer) error {
		_, err := w.Write(memory())
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	s.Trace.Committed = c
	return written(t, s, memory(), []byte("out")), c
}

// BenchmarkCommit hashes a device's buffers in the chunks in which a run reads them.
func BenchmarkCommit(b *testing.B) {
	const chunks = 256
	chunk := bytes.Repeat([]byte{1}, 1<<20)
	b.SetBytes(int64(chunks * len(chunk)))
	s := snapshot.State{Trace: new(trace.State)}
	for b.Loop() {
		_, err := snapshot.Commit(s, snapshot.NewPrinted(), func(w io.Writer) (err error) {
			for i := 0; i < chunks && err == nil; i++ {
				_, err = w.Write(chunk)
			}
			return err
		})
		if err != nil {
			b.Fatal(err)
		}
	}
}

func FuzzOpens(f *testing.F) {
	right, c := committed(f)
	f.Add(right)
	f.Fuzz(func(t *testing.T, b []byte) {
		opens, err := snapshot.Opens(t.Context(), bytes.NewReader(b), c)
		if err != nil || !opens && bytes.Equal(b, right) {
			t.Fatalf("opens: %v, %v", opens, err)
		}
		_, s, _ := snapshot.NewReader(bytes.NewReader(b))
		if opens && (s.Fuel != state.Fuel || s.Memory != state.Memory) {
			t.Fatalf("the state %+v opens the commitment", s)
		}
	})
}

func FuzzEqual(f *testing.F) {
	ours := written(f, state, memory(), []byte("out"))
	f.Add(ours)
	f.Fuzz(func(t *testing.T, b []byte) {
		same, err := snapshot.Equal(bytes.NewReader(ours), bytes.NewReader(b))
		if err != nil && !errors.Is(err, snapshot.ErrFormat) {
			t.Fatalf("an error that does not blame the snapshot: %v", err)
		}
		if _, s, _ := snapshot.NewReader(bytes.NewReader(b)); same && (s.Fuel != state.Fuel || s.Memory != state.Memory) {
			t.Fatalf("the state %+v is called equal", s)
		}
	})
}
