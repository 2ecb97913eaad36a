package proctest

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// SmolLMRepository names the published model that tests use when they need real answers.
const SmolLMRepository = "HuggingFaceTB/SmolLM2-135M-Instruct"

// ModelTimeout is the Timeout for a mesh that downloads or runs a published model.
const ModelTimeout = 30 * time.Minute

// NeedModels skips the test if the hub is out of reach or refuses a model. A mirror of the hub may hold only some.
func NeedModels(t testing.TB, repositories ...string) {
	t.Helper()
	hub := cmp.Or(os.Getenv("HF_ENDPOINT"), "https://huggingface.co")
	client := http.Client{Timeout: time.Minute}
	for _, name := range repositories {
		reply, err := client.Head(hub + "/" + name + "/resolve/main/config.json")
		if err != nil {
			t.Skipf("unavailable: %s (%v)", name, err)
		}
		reply.Body.Close()
		if reply.StatusCode == http.StatusForbidden || reply.StatusCode == http.StatusNotFound {
			t.Skipf("unavailable: %s", name)
		}
	}
}

// SmolLM returns the path of SmolLM2 as a GGUF file with a quantisation such as q8_0. The file is kept until the
// converter changes.
func SmolLM(t testing.TB, quantisation string) string {
	t.Helper()
	home := filepath.Join(toolsDir(t), "smollm-"+quantisation)
	defer lock(t, home)()
	pathFile := filepath.Join(home, converterHash(t)+".path")
	if path := contents(pathFile); path != "" {
		return path
	}
	NeedModels(t, SmolLMRepository)
	check(t, os.RemoveAll(home))
	m := New(t)
	m.Dir = home
	m.Timeout = ModelTimeout
	m.Check(os.Mkdir(home, 0o700))
	var entry struct{ Files [1]struct{ Path string } }
	m.Decode(&entry, "home", "models", "add", "hf:"+SmolLMRepository, "--quantize", quantisation)
	m.Check(writeFile(pathFile, []byte(entry.Files[0].Path)))
	return entry.Files[0].Path
}

// converterHash identifies the sources that determine a converted model's bytes.
func converterHash(t testing.TB) string {
	hash := sha256.New()
	for _, dir := range []string{"gpu/kernel", "gpu/model/gguf", "gpu/model/huggingface", "gpu/model/hftokenizer"} {
		check(t, filepath.WalkDir(Source(t, dir), func(path string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
				fmt.Fprint(hash, contents(path))
			}
			return err
		}))
	}
	return fmt.Sprintf("%x", hash.Sum(nil))
}
