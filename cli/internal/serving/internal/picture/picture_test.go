package picture

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/gpu/model/imageproc"
)

func samples(t testing.TB, directory string) map[string][]byte {
	archive, err := zip.OpenReader("testdata/images.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	all := map[string][]byte{}
	for _, f := range archive.File {
		if name, ok := strings.CutPrefix(f.Name, directory+"/"); ok {
			all[name], _ = fs.ReadFile(archive, f.Name)
		}
	}
	return all
}

func decode(data []byte) (imageproc.Image, error) {
	f, err := Open(data)
	if err != nil {
		return imageproc.Image{}, err
	}
	return f.Decode()
}

func TestPixelsMatchPillow(t *testing.T) {
	pixels := samples(t, "pixels")
	for name, data := range samples(t, "files") {
		got, err := decode(data)
		if err != nil || len(got.RGB) != len(pixels[name]) {
			t.Fatalf("%s: %v, %v", name, got.Size, err)
		}
		// Lossy decoders may round luma and chroma differently by one level, and chroma counts up to twice.
		most, tolerance := byte(0), map[string]byte{"jpeg": 3, "webp": 3}[strings.Split(name, ".")[1]]
		for i, want := range pixels[name] {
			most = max(most, max(want, got.RGB[i])-min(want, got.RGB[i]))
		}
		if most > tolerance {
			t.Errorf("%s differs by %d levels", name, most)
		}
	}
}

func TestTruncatedFileIsRefusedUnlessItHasAllPixels(t *testing.T) {
	for name, data := range samples(t, "files") {
		whole, _ := decode(data)
		for n := range data {
			if got, err := decode(data[:n]); err == nil && !bytes.Equal(got.RGB, whole.RGB) {
				t.Errorf("%d of %d bytes of %s give other pixels", n, len(data), name)
				break
			}
		}
	}
}

func TestBombsAreRefusedWithinAMegabyte(t *testing.T) {
	files := samples(t, "files")
	patched := func(name, after string, offset int, with string) []byte {
		b := slices.Clone(files[name])
		copy(b[bytes.Index(b, []byte(after))+len(after)+offset:], with)
		return b
	}
	png := patched("alpha.png", "IHDR", 0, "\x00\x00\x20\x00\x00\x00\x10\x01")
	binary.BigEndian.PutUint32(png[29:], crc32.ChecksumIEEE(png[12:29]))
	jpeg := files["progressive.jpeg"]
	scan := jpeg[bytes.LastIndex(jpeg, []byte("\xff\xda")) : len(jpeg)-2]
	for i, c := range []struct {
		want string
		data []byte
	}{
		{"megapixels", png},
		{"megapixels", patched("444.jpeg", "\xff\xc0", 3, "\xff\xf0\xff\xf0")},
		{"megapixels", patched("animated.gif", "GIF89a", 0, "\xff\xff\xff\xff")},
		{"megapixels", patched("lossless.webp", "VP8L", 5, "\xff\xff\xff\x0f")},
		{"damaged", patched("exif.webp", "\x9d\x01\x2a", 0, "\xff\x3f\xff\x3f")}, // The frame exceeds its canvas.
		{"truncated", patched("progressive.jpeg", "\xff\xc2", 3, "\x10\x00\x10\x00")[:len(jpeg)-9]},
		{"scans", slices.Concat(jpeg[:len(jpeg)-2], bytes.Repeat(scan, maxScans), jpeg[len(jpeg)-2:])},
		{"MiB", make([]byte, MaxBytes+1)},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := decode(c.data)
		runtime.ReadMemStats(&after)
		used := after.TotalAlloc - before.TotalAlloc
		if err == nil || !strings.Contains(err.Error(), c.want) || used > 1<<20 {
			t.Errorf("bomb %d: %v after %d bytes, want %q", i, err, used, c.want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, data := range samples(f, "files") {
		f.Add(data)
	}
	f.Add(heifFile(64, 48, box("irot", "\x01")))
	f.Fuzz(func(t *testing.T, data []byte) {
		if IsHEIF(data) {
			inspectHEIF(data)
		}
		for _, format := range []string{"jpeg", "png", "webp"} {
			exif, _ := readMetadata(format, data)
			readOrientation(exif)
		}
		if file, err := Open(data); err == nil && file.Area() < 1<<16 {
			if m, err := file.Decode(); err == nil && len(m.RGB) != 3*file.Area() {
				t.Errorf("%d bytes for %v", len(m.RGB), file.Size)
			}
		}
	})
}

func TestDownloadsAreLimited(t *testing.T) {
	private := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("it was fetched") }))
	defer private.Close()
	mux := http.NewServeMux()
	for from, to := range map[string]string{"/moved": "/file", "/loop": "/loop", "/inside": private.URL} {
		mux.Handle(from, http.RedirectHandler(to, http.StatusFound))
	}
	mux.HandleFunc("/file", func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("pixels")) })
	mux.HandleFunc("/large", func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, MaxBytes+1)) })
	mux.HandleFunc("/slow", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	public := httptest.NewServer(mux)
	defer public.Close()
	for path, want := range map[string]string{
		"/moved": "pixels", "/loop": "302", "/inside": "public address", "/large": "MiB", "/slow": "too long", "/no": "404",
	} {
		ctx, cancel := context.WithCancel(t.Context())
		if path == "/slow" {
			time.AfterFunc(50*time.Millisecond, cancel)
		}
		isPublic := func(to netip.AddrPort) bool { return "http://"+to.String() == public.URL }
		got, err := download(ctx, public.URL+path, isPublic)
		cancel()
		if string(got) != want && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %.20q, %v, want %q", path, got, err, want)
		}
	}
	for fetch, want := range map[bool]string{false: "--fetch-images", true: "public address"} {
		if _, err := Load(t.Context(), private.URL, fetch); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOnlyGlobalAddressesArePublic(t *testing.T) {
	for want, list := range map[bool]string{
		true: "203.0.113.7 2001:db8::1",
		false: "127.0.0.2 10.1.2.3 172.16.0.1 192.168.1.1 169.254.1.1 100.64.0.1 0.1.2.3 224.0.0.1 :: ::1 fe80::1%a " +
			"fd00::1 fec0::1%a ::ffff:10.0.0.1 64:ff9b::a00:1 2002:a00:1::",
	} {
		for ip := range strings.FieldsSeq(list) {
			if isPublic(netip.MustParseAddr(ip)) != want {
				t.Errorf("%s: want %v", ip, want)
			}
		}
	}
}
