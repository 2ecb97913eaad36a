//go:build slow && unix

package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/creack/pty"

	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// Slow: The test builds and compiles the chat module.
func TestChatOnATerminal(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	model := modeltest.Small("qwen3", gguf.Q4K)
	model.Values = map[string]any{".context_length": 4096}
	var file bytes.Buffer
	if err := errors.Join(model.Write(&file), os.WriteFile(dir+"/m.gguf", file.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	meshctl := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, "meshctl", args...)
		cmd.Env = append(proctest.Environ(t), "TERM=xterm", "NO_COLOR=1", "IDLEMESH_HOME="+dir+"/home")
		return cmd
	}
	chat := meshctl("run", dir+"/m.gguf", "--temperature", "0", "--max-tokens", "1500")
	user, err := pty.Start(chat)
	if err != nil {
		t.Fatal(err)
	}
	defer user.Close()
	send := func(keys, await string) []string {
		t.Helper()
		user.WriteString(keys)
		return awaitOutput(t, user, await)
	}
	send("", ">>> ")
	send("\x1b[200~Why\rnot?\x1b[201~\r", `\.\.\. not\?(?s:.*)w\d\d\d`)
	send("\x03", `stopped .*\n.*>>> `)
	const usage = `usage +(\d+) \+.*\n.*>>> `
	kept, _ := strconv.Atoi(send("\x1b[A\r", usage)[1])
	send("/clear\r", ">>> ")
	alone, _ := strconv.Atoi(send("\x1b[A\x1b[A\r", usage)[1])
	if kept < 2*alone {
		t.Errorf("the prompt has %d tokens after an interrupted reply, and %d alone", kept, alone)
	}
	send("\x03", `/bye quits.*\n.*>>> `)
	send("\x04", "\n")
	if err := chat.Wait(); err != nil {
		t.Fatal(err)
	}
	if jobs, err := meshctl("job", "list").Output(); !bytes.Contains(jobs, []byte(" done ")) {
		t.Errorf("the chat is not listed as done: %s, %v", jobs, err)
	}

	piped := meshctl("run", "m", "Hi")
	piped.StdinPipe()
	stderr, _ := piped.StderrPipe()
	if err := piped.Start(); err != nil {
		t.Fatal(err)
	}
	awaitOutput(t, stderr, "waiting +for the end of standard input")
	piped.Process.Signal(os.Interrupt)
	exit := piped.Wait()
	if piped.ProcessState.ExitCode() != 130 {
		t.Errorf("after Ctrl-C: %v", exit)
	}
}

// awaitOutput reads until a pattern matches, and returns its submatches.
func awaitOutput(t *testing.T, r io.Reader, pattern string) []string {
	t.Helper()
	want, chunk := regexp.MustCompile(pattern), make([]byte, 4096)
	for seen := ""; ; {
		n, err := r.Read(chunk)
		seen += string(chunk[:n])
		if m := want.FindStringSubmatch(seen); m != nil {
			return m
		} else if err != nil {
			t.Fatalf("no %q in %q: %v", pattern, seen, err)
		}
	}
}
