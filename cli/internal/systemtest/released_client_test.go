//go:build slow && linux

package systemtest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"idlemesh/cli/internal/proctest"
)

// notForTenants lists the commands, and groups of commands, that belong to another role.
var notForTenants = []string{
	// providers
	"setup", "bench", "node run", "node stop", "node clean", "node peers", "node earnings", "node explain",
	"node pause", "node drain", "node resume", "node install", "node uninstall", "account vest", "account own",
	"account disown", "ledger appeal",
	// keepers
	"mesh init", "mesh keeper add", "mesh keeper remove", "mesh keeper replace", "mesh gateway add",
	"mesh gateway remove", "mesh mint", "mesh address", "mesh ban add", "mesh ban remove", "mesh upgrade",
	"market vouch", "ledger backup", "ledger restore", "ledger recover", "ledger archive", "ledger resolve",
	"ledger rule", "account reward",
	// the mint
	"mesh invite", "mesh invitation", "account deposit", "account confirm", "exchange set", "exchange run",
	"exchange withdrawals", "exchange approve", "exchange chargeback",
	// a team's operators
	"mesh member limit", "mesh member remove", "mesh operator add", "mesh operator remove", "mesh restore", "node retire",
	// developers, who simulate a mesh with these
	"dev", "market simulate",
}

// A releasedClient is a tenant that runs the release, on a mesh whose nodes run this tree.
type releasedClient struct {
	mesh
	release   string          // is the path of the release's meshctl
	exercised map[string]bool // has a key for each command in the release's help
}

// TestReleasedClient runs every tenant command of the release against today's nodes. It also compares the release's
// JSON with today's, and replays a transcript from the release's provider with today's client.
func TestReleasedClient(t *testing.T) {
	t.Parallel()
	c := &releasedClient{mesh: newMesh(t), release: proctest.Release(t), exercised: map[string]bool{}}
	c.start()
	c.useMesh()
	c.useLedger(c.useJobs())
	c.useOpenJobs()
	c.useData()
	c.useReservations()
	c.useModels()
	c.useMoney()
	c.useLocalCommands()
	c.compareJSON()
	c.replayReleasedProvider()
	c.useKeys()
	c.expect("^result +ok", "ledger verify")
	c.useTeam()
	c.checkCoverage()
}

// start has the release create the mesh, because a mesh keeps its feature level until all its users have upgraded.
func (c *releasedClient) start() {
	c.SetProgram(tenant, c.release)
	c.AddEnv(tenant, c.releaseCache())
	c.findCommands("")
	for _, unlisted := range []string{"ledger balance", "models ask"} {
		c.exercised[unlisted] = false
	}
	c.SetProgram(gateway, c.release)
	c.Init(gateway, "--name", "lab", "--addr", proctest.Addr(c), "--simulated",
		"--keeper", c.NewMember("b", proctest.Addr(c)), "--keeper", c.NewMember("c", proctest.Addr(c)))
	c.SetProgram(gateway, c.Program)
	c.StartNode(gateway, "--gateway", "--keeper")
	c.StartNode("b", "--keeper", "--join", c.Join)
	c.StartNode("c", "--keeper", "--join", c.Join)
	policy := c.WriteFile("policy.yaml", []byte(`{floor: "0.04", reservations: {price: "0.60"}}`))
	c.StartProvider(provider, "--device", "sim:t4", "--slots", "4", "--policy", policy)
	c.WriteFile("probe.wasm", proctest.Probe(c))
	c.WriteFile("doc.txt", []byte("content\n"))
	c.expect(idPattern, "key new -o name")
	c.expect("lab", "mesh join", c.Join)
	c.Fund(tenant, 100)
	c.AwaitOutput("t4", gateway, "market", "offers")
}

var (
	commandRow  = regexp.MustCompile(`(?m)^ {2,5}([a-z][a-z-]*)(?:, \w+)*  `)
	groupRow    = regexp.MustCompile(`(?m)^  [A-Z][a-z ]+   ([a-z, -]+)$`) // under "More commands"
	hasCommands = regexp.MustCompile(`(?m)^Commands:$`)
)

// findCommands reads the release's help, from a command downwards.
func (c *releasedClient) findCommands(command string) {
	help := c.Run(tenant, append(strings.Fields(command), "--help")...)
	if command != "" && !hasCommands.MatchString(help) {
		c.exercised[command] = false
		return
	}
	rows := append(commandRow.FindAllStringSubmatch(help, -1), groupRow.FindAllStringSubmatch(help, -1)...)
	if len(rows) == 0 {
		c.Fatalf("found no commands in:\n%s", help)
	}
	for _, row := range rows {
		for name := range strings.SplitSeq(row[1], ", ") {
			if name != "help" {
				c.findCommands(strings.TrimSpace(command + " " + name))
			}
		}
	}
}

// exercise counts the command with which a line starts as exercised.
func (c *releasedClient) exercise(line string) {
	c.Helper()
	for command := range c.exercised {
		if strings.HasPrefix(line+" ", command+" ") {
			c.exercised[command] = true
			return
		}
	}
	c.Fatalf("the release lacks %q", line)
}

// expect runs a command line with further arguments. The command must succeed, and what it prints must match a
// pattern. The result is its standard output.
func (c *releasedClient) expect(pattern, line string, args ...string) string {
	c.Helper()
	return c.expectCode(0, pattern, line, args...)
}

func (c *releasedClient) expectCode(code int, pattern, line string, args ...string) string {
	c.Helper()
	c.exercise(line)
	r := c.Exec(c.Command(tenant, append(strings.Fields(line), args...)...))
	if r.Code != code || !regexp.MustCompile("(?m)"+pattern).MatchString(r.Stdout+r.Stderr) {
		c.Errorf("%s %q: got exit code %d, want %d and %#q:\n%s%s", line, args, r.Code, code, pattern, r.Stdout, r.Stderr)
	}
	return strings.TrimSpace(r.Stdout)
}

func (c *releasedClient) checkCoverage() {
	for command, exercised := range c.exercised {
		covers := func(group string) bool { return strings.HasPrefix(command+" ", group+" ") }
		if !exercised && !slices.ContainsFunc(notForTenants, covers) {
			c.Errorf("%q is neither exercised nor listed in notForTenants", command)
		}
	}
}

// compareJSON compares the release's client with today's, on the mesh and in single-node mode.
func (c *releasedClient) compareJSON() {
	for _, released := range []string{"released-member", "released-alone"} {
		c.SetProgram(released, c.release)
		c.AddEnv(released, c.releaseCache())
	}
	c.AddTenant("released-member", 10)
	c.AddTenant("member", 10)
	c.CompareJSON("released-member", "member")
	c.CompareJSON("released-alone", "alone")
	for _, name := range []string{"released-alone", "alone"} {
		_, _ = c.Try(name, "node", "stop") // A node may have stayed in the background.
	}
}

// releaseCache gives the release a cache of its own, because a meshctl removes the bundled modules of other versions.
func (c *releasedClient) releaseCache() string {
	return "XDG_CACHE_HOME=" + filepath.Join(filepath.Dir(c.release), "cache")
}

// replayReleasedProvider runs a job on the release's provider, and replays it with today's client.
func (c *releasedClient) replayReleasedProvider() {
	const released, upgraded = "released-provider", "upgraded-tenant"
	c.SetProgram(released, c.release)
	c.StartProvider(released, "--device", "sim:rtx4090")
	c.AddTenant(upgraded, 10)
	c.AwaitOutput("rtx4090", upgraded, "market", "offers")
	id := c.Run(upgraded, "submit", "hello.wasm", "--transcript", "--gpu", "rtx4090", "-o", "name")
	c.Match(c.Run(upgraded, "job", "replay", id), replayPassed)
	c.StopNode(released, os.Interrupt)
}
