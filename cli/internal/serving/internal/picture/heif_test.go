package picture

import (
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func box(kind, body string) string {
	return string(binary.BigEndian.AppendUint32(nil, uint32(8+len(body)))) + kind + body
}

// heifFile returns the metadata of an image, without its pixels.
func heifFile(width, height uint32, properties string) []byte {
	size := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(make([]byte, 4), width), height)
	return []byte(box("ftyp", "heic\x00\x00\x00\x00mif1") +
		box("meta", "\x00\x00\x00\x00"+box("iprp", box("ipco", box("ispe", string(size))+properties))))
}

func TestHEIFWithoutADecoderSaysHowToConvert(t *testing.T) {
	t.Setenv("PATH", "")
	for want, data := range map[string][]byte{
		"no decoder for it is installed": heifFile(64, 48, ""),
		"exceeds 67 megapixels":          heifFile(16320, 12240, ""),
		"gives no size":                  heifFile(0, 0, ""),
	} {
		if _, err := OpenHEIF(t.Context(), data); !IsHEIF(data) || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if commands := heifCommands(inspectHEIF(heifFile(64, 48, box("irot", "\x01"))), "", ""); len(commands) != 2 {
		t.Errorf("a rotated image may go to %q", commands)
	}
}

func TestAVIFIsReadByAnInstalledDecoder(t *testing.T) {
	if _, err := exec.LookPath("ffmpeg"); err != nil || runtime.GOOS != "linux" {
		t.Skip("needs a Linux distribution's ffmpeg, which encodes AVIF")
	}
	path := filepath.Join(t.TempDir(), "a.avif")
	out, err := exec.Command("ffmpeg", "-f", "lavfi", "-i", "color=red:s=64x48", "-frames:v", "1", path).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	data, _ := os.ReadFile(path)
	f, err := OpenHEIF(t.Context(), data)
	if err != nil || !IsHEIF(data) {
		t.Fatal(err)
	}
	m, err := f.Decode()
	if err != nil || m.Width != 64 || m.Height != 48 || m.RGB[0] < 240 || m.RGB[1] > 15 {
		t.Errorf("got %v, %v", m.Size, err)
	}
}
