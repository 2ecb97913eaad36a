package engine

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/experimental"

	"idlemesh/sandbox"
)

// A caller makes WASI calls as a guest would. Initially, the file tmp/f contains "hello" and is open as fileFD, and
// the directory tmp/d contains x and is open as dirFD.
type caller struct {
	t   *testing.T
	fs  *fileSystem
	mem api.Memory
}

const (
	rootFD, fileFD, dirFD, nextFD = 3, 4, 5, 6
	// These are addresses in the test guest's memory. There is one iovec, and it points to a five-byte data buffer.
	result, iovec, data, buffer, texts, outside = 0, 128, 256, 1024, 8192, 1 << 16
)

func newCaller(t *testing.T) caller {
	f, err := newTree(t, &memHost{blobs: map[string][]byte{"i": []byte("input")}},
		map[string]sandbox.Input{"i": {Blob: "i", Size: 5}})
	if err != nil {
		t.Fatal(err)
	}
	f.run.mem.limit, f.run.spec.Time = page, 1000
	ctx := experimental.WithMemoryAllocator(t.Context(), &f.run.mem)
	rt := wazero.NewRuntimeWithConfig(ctx, wazero.NewRuntimeConfigInterpreter())
	t.Cleanup(func() { rt.Close(ctx); f.run.close() })
	m, err := rt.Instantiate(ctx, []byte("\x00asm\x01\x00\x00\x00\x05\x03\x01\x00\x01"))
	if err != nil {
		t.Fatal(err)
	}
	c := caller{t, f, m.Memory()}
	c.mem.WriteUint64Le(iovec, data|5<<32)
	c.mem.WriteString(data, "hello")
	c.run(open("tmp/f", openCreate, rightRead|rightWrite), op("fd_write", fileFD, iovec, 1, result), mkdir("tmp/d"),
		open("tmp/d", openDirectory, rightRead), open("tmp/d/x", openCreate, rightWrite), op("fd_close", nextFD))
	return c
}

// An operation is a WASI call and its expected result. A string argument is passed as a pointer and a length.
type operation struct {
	name  string
	args  []any
	errno errno
	words map[uint32]uint64 // expected 64-bit words at the result address, by index
}

func op(name string, args ...any) operation {
	return operation{name: name, args: args, words: map[uint32]uint64{}}
}

func (o operation) fails(e errno) operation              { o.errno = e; return o }
func (o operation) word(i uint32, want uint64) operation { o.words[i] = want; return o }
func (o operation) gives(want uint64) operation          { return o.word(0, want) }

func open(path string, how int, rights uint64) operation {
	return op("path_open", rootFD, 0, path, how, rights, 0, 0, result)
}
func stat(path string) operation       { return op("path_filestat_get", rootFD, 0, path, result) }
func mkdir(path string) operation      { return op("path_create_directory", rootFD, path) }
func rmdir(path string) operation      { return op("path_remove_directory", rootFD, path) }
func unlink(path string) operation     { return op("path_unlink_file", rootFD, path) }
func rename(from, to string) operation { return op("path_rename", rootFD, from, rootFD, to) }

func (c caller) try(o operation) errno {
	var stack []uint64
	at := uint32(texts)
	for _, a := range o.args {
		switch a := a.(type) {
		case int:
			stack = append(stack, uint64(a))
		case uint64:
			stack = append(stack, a)
		case string:
			c.mem.WriteString(at, a)
			stack, at = append(stack, uint64(at), uint64(len(a))), at+uint32(len(a))
		}
	}
	c.mem.Write(result, make([]byte, iovec))
	return calls[o.name](call{c.fs.run, c.fs, c.mem, stack})
}

func (c caller) word(at uint32) uint64 {
	w, _ := c.mem.ReadUint64Le(at)
	return w
}

func (c caller) run(ops ...operation) {
	c.t.Helper()
	for _, o := range ops {
		what := fmt.Sprintf("%s%.80s", o.name, fmt.Sprint(o.args))
		if e := c.try(o); e != o.errno {
			c.t.Errorf("%s: errno %d, want %d", what, e, o.errno)
		}
		for i, want := range o.words {
			if got := c.word(result + 8*i); got != want {
				c.t.Errorf("%s: word %d is %#x, want %#x", what, i, got, want)
			}
		}
	}
}

const (
	nonblock = 4
	// Indices of the 64-bit words of a WASI filestat.
	typeWord, linksWord, sizeWord, accessedWord, changedWord = 2, 3, 4, 5, 6
)

// callCases maps each WASI call to the operations that test it.
var callCases = map[string][]operation{
	"clock_res_get": {
		op("clock_res_get", clockThread, result).gives(1000), op("clock_res_get", 4, result).fails(errnoINVAL),
	},
	"clock_time_get": {
		op("clock_time_get", clockRealtime, 0, result).gives(1e9), op("clock_time_get", clockProcess, 0, result),
		op("clock_time_get", 0, 0, outside).fails(errnoFAULT),
	},
	"fd_advise": {
		op("fd_advise", fileFD, 0, 9, 5), op("fd_advise", fileFD, 0, 9, 6).fails(errnoINVAL),
		op("fd_advise", 0, 0, 9, 0).fails(errnoSPIPE),
	},
	"fd_allocate": {op("fd_allocate", fileFD, 4, 6), op("fd_allocate", fileFD, 0, 1), stat("tmp/f").word(sizeWord, 10),
		op("fd_allocate", fileFD, 0, 0).fails(errnoINVAL),
		op("fd_allocate", fileFD, uint64(1<<62), uint64(1<<62)).fails(errnoFBIG), op("fd_allocate", fileFD, 0,
			maxTmp).fails(errnoNOSPC)},
	"fd_close": {
		op("fd_close", 0), op("fd_close", 0).fails(errnoBADF), op("fd_close", -1).fails(errnoBADF),
		open("in/i", 0, rightRead).gives(0), op("fd_read", 0, iovec, 1, result).gives(5),
	},
	"fd_datasync": {op("fd_datasync", fileFD), op("fd_datasync", nextFD).fails(errnoBADF)},
	"fd_fdstat_get": {op("fd_fdstat_get", 1, result).gives(typePipe).word(1, streamRights|rightWrite),
		op("fd_fdstat_get", dirFD, result).gives(typeDir),
		open("tmp/f", 0, rightRead), op("fd_fdstat_get", nextFD, result).gives(typeFile).word(1, fileRights|rightRead)},
	"fd_fdstat_set_flags": {op("fd_fdstat_set_flags", 0, nonblock),
		op("fd_fdstat_get", 0, result).gives(nonblock << 16), op("fd_fdstat_set_flags", dirFD, nonblock),
		op("fd_fdstat_set_flags", fileFD, flagAppend), op("fd_seek", fileFD, 0, 0, result), op("fd_write", fileFD,
			iovec, 1, result), stat("tmp/f").word(sizeWord, 10)},
	"fd_fdstat_set_rights": {op("fd_fdstat_set_rights", fileFD, rightRead, 0),
		op("fd_write", fileFD, iovec, 1, result).fails(errnoNOTCAPABLE),
		op("fd_fdstat_set_rights", fileFD, rightWrite, 0).fails(errnoNOTCAPABLE)},
	"fd_filestat_get": {
		unlink("tmp/f"), op("fd_filestat_get", fileFD, result).word(linksWord, 0).word(sizeWord, 5),
		op("fd_filestat_get", 2, result).word(typeWord, typePipe),
	},
	"fd_filestat_set_size": {op("fd_filestat_set_size", fileFD, 2), stat("tmp/f").word(sizeWord, 2),
		op("fd_filestat_set_size", fileFD, -1).fails(errnoINVAL),
		op("fd_filestat_set_size", 1, 0).fails(errnoINVAL)},
	"fd_filestat_set_times": {op("fd_filestat_set_times", fileFD, 7, 8, 1|8),
		stat("tmp/f").word(accessedWord, 7).word(changedWord, 1e9),
		op("fd_filestat_set_times", fileFD, 0, 0, 3).fails(errnoINVAL)},
	"fd_pread": {
		op("fd_pread", fileFD, iovec, 1, 3, result).gives(2), op("fd_pread", 0, iovec, 1, 0, result).fails(errnoSPIPE),
	},
	"fd_prestat_dir_name": {
		op("fd_prestat_dir_name", rootFD, result, 8).gives('/'),
		op("fd_prestat_dir_name", rootFD, result, 0).fails(errnoNAMETOOLONG),
	},
	"fd_prestat_get": {
		op("fd_prestat_get", rootFD, result).gives(1 << 32), op("fd_prestat_get", 0, result).fails(errnoBADF),
		op("fd_prestat_get", dirFD, result).fails(errnoBADF),
	},
	"fd_pwrite": {op("fd_pwrite", fileFD, iovec, 1, 9, result).gives(5), stat("tmp/f").word(sizeWord, 14),
		op("fd_tell", fileFD, result).gives(5),
		op("fd_pwrite", 1, iovec, 1, 0, result).fails(errnoSPIPE)},
	"fd_read": {op("fd_read", 0, iovec, 1, result).gives(0), op("fd_read", 1, iovec, 1, result).fails(errnoBADF),
		op("fd_read", dirFD, iovec, 1, result).fails(errnoISDIR),
		op("fd_read", fileFD, outside, 1, result).fails(errnoFAULT)},
	"fd_readdir": {op("fd_readdir", dirFD, buffer, 10, 0, result).gives(10), open("tmp/d/y", openCreate, 0),
		op("fd_readdir", dirFD, buffer, 500, 0, result).gives(4*direntSize + 5),
		unlink("tmp/d/x"), op("fd_readdir", dirFD, result, 64, 3, buffer).gives(4).word(3, 'y'), op("fd_readdir",
			dirFD, buffer, 500, 99, result).gives(0),
		op("fd_readdir", fileFD, buffer, 500, 0, result).fails(errnoNOTDIR)},
	"fd_renumber": {op("fd_renumber", fileFD, fileFD), op("fd_renumber", fileFD, nextFD).fails(errnoBADF),
		op("fd_renumber", fileFD, 1), op("fd_write", 1, iovec, 1, result),
		stat("tmp/f").word(sizeWord, 10), op("fd_close", fileFD).fails(errnoBADF)},
	"fd_seek": {
		op("fd_seek", fileFD, -2, 2, result).gives(3), op("fd_seek", fileFD, -4, 1, result).fails(errnoINVAL),
		op("fd_seek", 0, 0, 0, result).fails(errnoSPIPE),
	},
	"fd_sync": {op("fd_sync", dirFD), op("fd_sync", nextFD).fails(errnoBADF)},
	"fd_tell": {op("fd_tell", fileFD, result).gives(5), op("fd_tell", 1, result).fails(errnoSPIPE)},
	"fd_write": {op("fd_write", 2, iovec, 1, result).gives(5), op("fd_write", 0, iovec, 1, result).fails(errnoBADF),
		op("fd_write", dirFD, iovec, 1, result).fails(errnoBADF),
		open("tmp/f", 0, rightRead), op("fd_write", nextFD, iovec, 1, result).fails(errnoBADF)},
	"path_create_directory": {mkdir("tmp/e/"), mkdir("tmp/e/.").fails(errnoEXIST), mkdir("tmp/n/.").fails(errnoNOENT),
		mkdir("in/e").fails(errnoROFS),
		unlink("tmp/d/x"), rmdir("tmp/d"), op("path_create_directory", dirFD, "e").fails(errnoNOENT)},
	"path_filestat_get": {stat("tmp/d/..//./f").word(sizeWord, 5), stat("tmp/f/.").fails(errnoNOTDIR),
		stat("tmp/f/").fails(errnoNOTDIR), stat("tmp/f/../f").fails(errnoNOTDIR),
		stat("tmp/n/../f").fails(errnoNOENT), stat("").fails(errnoNOENT), stat("tmp/../..").fails(errnoPERM),
		stat("/tmp").fails(errnoPERM),
		stat(strings.Repeat("n", 256)).fails(errnoNAMETOOLONG)},
	"path_filestat_set_times": {op("path_filestat_set_times", rootFD, 0, "tmp/d", 7, 8, 4),
		stat("tmp/d").word(changedWord, 8),
		op("path_filestat_set_times", rootFD, 0, "in/i", 7, 8, 4).fails(errnoROFS)},
	"path_link": {op("path_link", rootFD, 0, "tmp/f", rootFD, "tmp/g").fails(errnoNOTSUP)},
	"path_open": {open("tmp", openCreate, rightRead).fails(errnoISDIR), open("tmp", openTruncate,
		rightRead).fails(errnoISDIR), open("tmp", openCreate|openExclusive, 0).fails(errnoEXIST),
		open("tmp/n/", openCreate, 0).fails(errnoISDIR), open("tmp/f", openDirectory, 0).fails(errnoNOTDIR),
		open("tmp/f/n", openCreate, 0).fails(errnoNOTDIR),
		open("in/i", openTruncate, rightRead).fails(errnoROFS), open("tmp/f", openTruncate, rightWrite).gives(nextFD),
		stat("tmp/f").word(sizeWord, 0)},
	"path_readlink": {
		op("path_readlink", rootFD, "tmp/f", buffer, 9, result).fails(errnoINVAL),
		op("path_readlink", rootFD, "n", buffer, 9, result).fails(errnoNOENT),
	},
	"path_remove_directory": {rmdir("tmp/d").fails(errnoNOTEMPTY), unlink("tmp/d/x"),
		rmdir("tmp/d/.").fails(errnoINVAL), rmdir("tmp/d/..").fails(errnoNOTEMPTY),
		rmdir("tmp/f").fails(errnoNOTDIR), rmdir("tmp/d/"), rmdir("out").fails(errnoROFS)},
	"path_rename": {rename("tmp/d", "tmp/d/e").fails(errnoINVAL), rename("tmp/d/.", "tmp/e").fails(errnoINVAL),
		rename("tmp/f", "tmp/d").fails(errnoISDIR),
		rename("tmp/f", "out/\xff").fails(errnoILSEQ), rename("tmp/f", "tmp/d/f"), op("fd_filestat_set_size",
			fileFD, quota), rename("tmp/d", "out/d").fails(errnoNOSPC),
		op("fd_filestat_set_size", fileFD, 1), rename("tmp/d", "out/d"), op("path_filestat_get", dirFD, 0, "x", result),
		op("fd_filestat_set_size", fileFD, quota).fails(errnoNOSPC)},
	"path_symlink": {op("path_symlink", "f", rootFD, "tmp/g").fails(errnoNOTSUP)},
	"path_unlink_file": {
		unlink("tmp/d").fails(errnoISDIR), unlink("tmp/f/.").fails(errnoNOTDIR), unlink("in/i").fails(errnoROFS),
		unlink("tmp/f"), stat("tmp/f").fails(errnoNOENT),
	},
	"poll_oneoff": {
		op("poll_oneoff", buffer, buffer, 0, result).fails(errnoINVAL),
		op("poll_oneoff", outside, buffer, 1, result).fails(errnoFAULT),
	},
	"sock_accept":   {op("sock_accept", 0).fails(errnoNOTSOCK)},
	"sock_recv":     {op("sock_recv", 0).fails(errnoNOTSOCK)},
	"sock_send":     {op("sock_send", 1).fails(errnoNOTSOCK)},
	"sock_shutdown": {op("sock_shutdown", 1).fails(errnoNOTSOCK), op("sock_shutdown", nextFD).fails(errnoBADF)},
}

func TestCalls(t *testing.T) {
	for name := range calls {
		t.Run(name, func(t *testing.T) {
			if len(callCases[name]) == 0 {
				t.Fatal("no test case for this call")
			}
			newCaller(t).run(callCases[name]...)
		})
	}
}

// TestPathsStayShort checks that a guest cannot create a file whose path exceeds the length limit for output names.
// Such a file would make the whole run fail when its outputs are delivered.
func TestPathsStayShort(t *testing.T) {
	c, name, path := newCaller(t), strings.Repeat("n", maxName), "out/a"
	for range 16 {
		c.run(mkdir(path))
		path += "/" + name
	}
	c.run(rename("out/a", "out/"+name).fails(errnoNAMETOOLONG), open(strings.TrimSuffix(path, name), 0, 0),
		op("path_create_directory", nextFD, name).fails(errnoNAMETOOLONG), op("path_create_directory", nextFD, "short"))
}

func TestDescriptorsAreSaved(t *testing.T) {
	c := newCaller(t)
	c.run(op("fd_fdstat_set_flags", 0, nonblock), op("fd_renumber", fileFD, 1), op("fd_fdstat_set_rights", 2, 0, 0),
		open("tmp/d/y", openCreate, 0), op("fd_close", fileFD), op("fd_readdir", dirFD, buffer, 80,
			0, result), unlink("tmp/d/x"))
	list, _ := c.fs.saveDescriptors()
	if err := c.fs.restoreDescriptors(list, nil); err != nil {
		t.Fatal(err)
	}
	c.run(op("fd_fdstat_get", 0, result).gives(nonblock<<16), op("fd_tell", 1, result).gives(5),
		op("fd_close", fileFD).fails(errnoBADF),
		op("fd_write", 2, iovec, 1, result).fails(errnoNOTCAPABLE), op("fd_readdir", dirFD, result,
			64, 3, buffer).word(3, 'y'))
}

type subscription struct{ kind, of, timeout, flags uint64 }

// poll calls poll_oneoff and returns each event as its subscription index, errno and byte count.
func (c caller) poll(subs []subscription) (events [][3]uint64) {
	for i, s := range subs {
		for k, w := range []uint64{uint64(i), s.kind, s.of, s.timeout, 0, s.flags} {
			c.mem.WriteUint64Le(uint32(buffer+i*subscriptionSize+8*k), w)
		}
	}
	c.run(op("poll_oneoff", buffer, buffer, len(subs), result))
	for i := range uint32(c.word(result)) {
		at := buffer + i*eventSize
		events = append(events, [3]uint64{c.word(at), c.word(at+8) & 0xffff, c.word(at + 16)})
	}
	return events
}

func TestPoll(t *testing.T) {
	in := func(ns uint64) subscription { return subscription{waitClock, clockMonotonic, ns, 0} }
	on := func(kind, fd uint64) subscription { return subscription{kind: kind, of: fd} }
	for name, tc := range map[string]struct {
		subs  []subscription
		want  [][3]uint64
		slept time.Duration
	}{
		"streams alone":           {[]subscription{on(waitRead, 0), on(waitWrite, 1)}, [][3]uint64{{0}, {1}}, 0},
		"stdout before a timer":   {[]subscription{in(1e9), on(waitWrite, 1)}, [][3]uint64{{1}}, 0},
		"a file":                  {[]subscription{on(waitRead, fileFD), in(0)}, [][3]uint64{{0, 0, 3}, {1}}, 0},
		"a closed descriptor":     {[]subscription{on(waitRead, nextFD), in(5)}, [][3]uint64{{0, errnoBADF}}, 0},
		"stdout is not readable":  {[]subscription{on(waitRead, 1), in(5)}, [][3]uint64{{1}}, 5},
		"nothing will ever come":  {[]subscription{on(waitRead, 1)}, [][3]uint64{{0, errnoBADF}}, 0},
		"the first timers":        {[]subscription{in(never), in(7), in(8), in(7)}, [][3]uint64{{1}, {3}}, 7},
		"absolute real time":      {[]subscription{{waitClock, clockRealtime, 1e9 + 130, 1}}, [][3]uint64{{0}}, 30},
		"absolute monotonic time": {[]subscription{{waitClock, clockMonotonic, 130, 1}}, [][3]uint64{{0}}, 30},
		"a time that has passed":  {[]subscription{{waitClock, clockRealtime, 5, 1}}, [][3]uint64{{0}}, 0},
		"no such clock":           {[]subscription{{waitClock, 9, 5, 0}}, [][3]uint64{{0, errnoINVAL}}, 0},
		"until the run stops":     {[]subscription{in(never)}, [][3]uint64{{0}}, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaller(t)
				c.run(op("fd_seek", fileFD, 2, 0, result))
				c.poll([]subscription{in(100)})
				began := time.Now()
				defer time.AfterFunc(time.Hour, func() { c.fs.run.stop(sandbox.Cancelled, "cancelled") }).Stop()
				if got := c.poll(tc.subs); !slices.Equal(got, tc.want) || time.Since(began) != tc.slept {
					t.Errorf("events %v after %v, want %v after %v", got, time.Since(began), tc.want, tc.slept)
				}
			})
		})
	}
}

// FuzzCalls runs random sequences of the test operations, then checks that removing all files returns all quota.
func FuzzCalls(f *testing.F) {
	ops := []operation{rename("out/d", "tmp/d"), rename("tmp/e", "out/d/e"), rename("out/d/f", "tmp/f")}
	for _, name := range slices.Sorted(maps.Keys(callCases)) {
		ops = append(ops, callCases[name]...)
	}
	for seed := range byte(50) {
		picks := make([]byte, 300)
		rand.NewChaCha8([32]byte{seed}).Read(picks)
		f.Add(picks)
	}
	f.Fuzz(func(t *testing.T, picks []byte) {
		c := newCaller(t)
		for _, i := range picks {
			// Skip writes to stdout and stderr. They use up output quota that removing files does not give back,
			// which would fail the final quota check.
			if o := ops[int(i)%len(ops)]; o.name != "fd_write" || o.args[0] == fileFD {
				c.try(o)
			}
		}
		for fd := range c.fs.fds {
			c.try(op("fd_close", fd))
		}
		checkEmptied(t, c.fs)
	})
}
