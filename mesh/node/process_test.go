package node_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/sandbox"
)

// These environment variables configure a child process of the test binary. The child acts as a gateway and keeper,
// as a provider, or as a tenant that submits a job and waits.
const (
	roleEnv    = "IDLEMESH_TEST_ROLE"
	dirEnv     = "IDLEMESH_TEST_DIR"     // directory with the process's key, mesh file and data
	listenEnv  = "IDLEMESH_TEST_LISTEN"  // address that the node listens on
	gatewayEnv = "IDLEMESH_TEST_GATEWAY" // the gateway's address
	floorEnv   = "IDLEMESH_TEST_FLOOR"   // the provider's price floor
	saveEnv    = "IDLEMESH_TEST_SAVE"    // the provider's snapshot interval
	wasmEnv    = "IDLEMESH_TEST_WASM"    // path of the module that the tenant submits
)

func runRole(role string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	dir := os.Getenv(dirEnv)
	key, err := identity.Open(filepath.Join(dir, "key"))
	if err != nil {
		return err
	}
	raw, err := os.ReadFile(filepath.Join(dir, "mesh"))
	if err != nil {
		return err
	}
	m, err := record.Open[record.Mesh](raw)
	if err != nil {
		return err
	}
	addrs := map[record.NodeID]string{m.Value.Gateways[0].Key.ID(): os.Getenv(gatewayEnv)}
	if role == "tenant" {
		return runTenant(ctx, key, m, addrs)
	}
	if role == "fleet" || role == "advertisers" {
		return runFleet(ctx, role, dir, m)
	}
	c := node.Config{Dir: dir, Listen: os.Getenv(listenEnv), Addrs: addrs, Gateway: strings.HasPrefix(role, "gateway"),
		Keeper:   role == "gateway" || role == "keeper",
		Provider: role == "provider", Workers: sandbox.Config{Device: "sim:t4"}}
	if c.Policy.Floor, err = record.ParseAmount(os.Getenv(floorEnv)); err != nil && c.Provider {
		return err
	}
	c.Policy.Slots = 2
	if save := os.Getenv(saveEnv); save != "" {
		if c.SaveEvery, err = time.ParseDuration(save); err != nil {
			return err
		}
	}
	n, err := node.Open(key, m, c)
	if err != nil {
		return err
	}
	go func() {
		<-n.Ready()
		fmt.Println("ready", n.Addr())
	}()
	return n.Run(ctx)
}

// runTenant submits a job, prints its ID and waits to be killed.
func runTenant(
	ctx context.Context, key identity.Key, m record.Signed[record.Mesh], addrs map[record.NodeID]string,
) error {
	wasm, err := os.ReadFile(os.Getenv(wasmEnv))
	if err != nil {
		return err
	}
	c, err := client.Dial(ctx, key, m, client.Config{Addrs: addrs})
	if err != nil {
		return err
	}
	in, err := c.Submit(ctx, client.Request{Module: wasm, Retries: 3, MaxTotal: record.Credit})
	if err != nil {
		return err
	}
	fmt.Println("ready", in.Job)
	<-ctx.Done()
	return nil
}

// A process is one child process of a cluster.
type process struct {
	dir       string
	key       identity.Key
	env       []string
	cmd       *exec.Cmd
	readyInfo string // line printed by the process once ready: its address, or a tenant's job ID
}

// A cluster is a mesh of separate processes. It starts with one node that is both gateway and keeper.
type cluster struct {
	t      testing.TB
	mesh   record.Signed[record.Mesh]
	dir    string       // the tenant's directory
	tenant identity.Key // this key can also issue credits
	gate   *process
}

func (s *cluster) newProcess(env ...string) *process {
	s.t.Helper()
	p := &process{dir: s.t.TempDir(), env: env}
	var err error
	if p.key, err = identity.Open(filepath.Join(p.dir, "key")); err != nil {
		s.t.Fatal(err)
	}
	return p
}

// start starts the process and returns when it is ready.
func (s *cluster) start(p *process) {
	s.t.Helper()
	if err := os.WriteFile(filepath.Join(p.dir, "mesh"), s.mesh.Raw(), 0o600); err != nil {
		s.t.Fatal(err)
	}
	exe, err := os.Executable()
	if err != nil {
		s.t.Fatal(err)
	}
	p.cmd = exec.Command(exe)
	p.cmd.Env = append(append(os.Environ(), p.env...), dirEnv+"="+p.dir, gatewayEnv+"="+s.gate.readyInfo)
	p.cmd.Stderr = os.Stderr
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	if err := p.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { p.end(syscall.SIGKILL) })
	line, err := bufio.NewReader(out).ReadString('\n')
	said, ok := strings.CutPrefix(line, "ready ")
	if !ok {
		s.t.Fatalf("%v printed %q, %v", p.env, line, err)
	}
	p.readyInfo = strings.TrimSpace(said)
	go io.Copy(io.Discard, out)
}

// The end method sends a signal to the process and waits for the process to exit.
func (p *process) end(sig syscall.Signal) error {
	if p.cmd.ProcessState != nil {
		return nil
	}
	if err := p.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return p.cmd.Wait()
}
