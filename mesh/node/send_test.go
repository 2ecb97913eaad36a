package node_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/node"
	"idlemesh/sandbox"
)

// sender starts a node on loopback and returns a funded client with an on-disk cache.
func sender(t testing.TB) *client.Client {
	s := newSolo(t)
	s.start(t, node.Config{Quota: 1 << 40, Workers: sandbox.Config{Device: "cpu"}})
	t.Cleanup(s.stop)
	is, err := s.Status(t.Context(), s.key.ID())
	must(t, err)
	c, err := client.Dial(t.Context(), s.tenant, s.mesh,
		client.Config{Dir: t.TempDir(), Addrs: map[record.NodeID]string{is.ID: is.Addr}})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	_, err = c.Deposit(t.Context(), c.ID(), 100*record.Credit, "test")
	must(t, err)
	return c
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func noise(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

func fileInput(path string) client.Input {
	return client.Input{Name: "file", Open: func() (io.ReadCloser, error) { return os.Open(path) }}
}

// sendAndReadBack submits r and returns the content of the job's last blob.
func sendAndReadBack(t *testing.T, c *client.Client, r client.Request) []byte {
	t.Helper()
	s, err := c.Prepare(t.Context(), r)
	must(t, err)
	_, err = c.Send(t.Context(), s)
	must(t, err)
	body, err := c.Body(t.Context(), s.Job.Value)
	must(t, err)
	var got bytes.Buffer
	must(t, c.Read(t.Context(), body.Blobs()[len(body.Blobs())-1], 0, &got, nil))
	return got.Bytes()
}

func TestInputsThatChange(t *testing.T) {
	c, dir, want := sender(t), t.TempDir(), noise(3<<20)
	path := filepath.Join(dir, "file")
	change := func() { // change the content but keep the inode, size and mtime, as cp -p does
		want[len(want)-1]++
		must(t, errors.Join(os.WriteFile(path, want, 0o600), os.Chtimes(path, time.Time{}, time.Unix(1e9, 1))))
		time.Sleep(30 * time.Millisecond) // The next change must get another ctime, which shows it during a read.
	}
	for _, in := range []client.Input{fileInput(path), {Name: "dir", Dir: os.DirFS(dir)}} {
		for _, when := range []string{"before", "never", "before", "read"} {
			if when != "never" {
				change()
			}
			read, during := false, sync.OnceFunc(change)
			got := sendAndReadBack(t, c,
				client.Request{Module: noop, Inputs: []client.Input{in}, Progress: func(what string, _, _ int64) {
					read = read || what == "read"
					if what == when {
						during()
					}
				}})
			if !bytes.Equal(got, want) || !read {
				t.Errorf("%s, changed %s: content matches: %v, file was read: %v",
					in.Name, when, bytes.Equal(got, want), read)
			}
		}
	}
}

func TestUploadResumesAfterOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t)
		c, want, path := m.FundedClient(), noise(12<<20), filepath.Join(t.TempDir(), "file")
		must(t, os.WriteFile(path, want, 0o600))
		var cut bool
		least := int64(len(want)) // lowest progress reported after the outage
		got := sendAndReadBack(t, c, client.Request{Module: noop, Inputs: []client.Input{fileInput(path)},
			Progress: func(what string, n, _ int64) {
				switch {
				case cut && n > int64(len(noop)):
					least = min(least, n)
				case what == "upload" && n > 9<<20:
					cut = true
					m.Gate.Cut(true)
					time.AfterFunc(90*time.Second, func() { m.Gate.Cut(false) })
				}
			}})
		if !cut || !bytes.Equal(got, want) || least < 1<<20 {
			t.Errorf("disconnected: %v, resumed at %d, content matches: %v", cut, least, bytes.Equal(got, want))
		}
	})
}

// BenchmarkSend measures the time to upload a 1 GB file over loopback and store it on the gateway's disk. It uploads
// the file once as new content and once unchanged. Uploading new content involves four hash passes, two encryption
// passes and one disk write, so those three operations are also measured separately.
func BenchmarkSend(b *testing.B) {
	c, data, path := sender(b), noise(1e9), filepath.Join(b.TempDir(), "file")
	write := func(p []byte) {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
		must(b, err)
		_, err = f.Write(p)
		must(b, errors.Join(err, f.Sync(), f.Close()))
	}
	send := func() {
		_, err := c.Submit(b.Context(), client.Request{
			Module: noop, Inputs: []client.Input{fileInput(path)}, MaxTotal: 1000,
		})
		must(b, err)
	}
	run := func(name string, before, f func()) {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(data)))
			for b.Loop() {
				b.StopTimer()
				before()
				b.StartTimer()
				f()
			}
		})
	}
	write(data)
	// On a virtual machine, the first use of a memory page is slow enough to dominate a write benchmark. To avoid
	// this cost, both write benchmarks first delete a file, so that the page cache can reuse its pages.
	warm := func() { must(b, errors.Join(os.WriteFile(path+".warm", data, 0o600), os.Remove(path+".warm"))) }
	run("new", func() { write([]byte(time.Now().String())); warm() }, send)
	run("again", func() {}, send)
	run("disk", func() { os.Remove(path) }, func() { write(data) })
	run("hash", func() {}, func() { blob.Sum(data) })
	run("cipher", func() {}, func() {
		io.Copy(io.Discard, io.NewSectionReader(blob.Decrypt(bytes.NewReader(data), [32]byte{}), 0, 1e9))
	})
}
