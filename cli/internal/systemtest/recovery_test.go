//go:build slow && linux

package systemtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"idlemesh/cli/internal/proctest"
	"idlemesh/ledger/record"
	"idlemesh/sandbox/sandboxtest"
)

// A recovery is a mesh of the keepers a, b and c. Keeper a is the mint, and jobs go to a gateway that is no keeper.
type recovery struct {
	mesh
	web        string // HTTP address of keeper a
	prometheus string
	deposited  record.Amount // what the mint's own account should hold
}

const recoveryCredits = 100

// TestRecovery checks that three keepers report a lost quorum, also to Prometheus, recover from one survivor, are
// restored from a scheduled backup, and correct ledger time. A gateway, a provider and their jobs carry on by
// themselves.
func TestRecovery(t *testing.T) {
	t.Parallel()
	proctest.Need(t, "prometheus")
	r := &recovery{mesh: newMesh(t), web: proctest.Addr(t), prometheus: proctest.Addr(t)}
	r.Program = proctest.WithFaults(t)
	r.WriteFile("sleep.wasm", sandboxtest.Build(t, "./testdata/recovery"))
	r.start()
	r.startPrometheus()
	r.recoverFromSurvivor(r.loseQuorum())
	r.restoreBackup()
	r.rewindTime()
}

func (r *recovery) start() {
	r.Init("a", "--addr", proctest.Addr(r),
		"--keeper", r.NewMember("b", proctest.Addr(r)), "--keeper", r.NewMember("c", proctest.Addr(r)))
	r.startKeeper("a")
	r.startKeeper("b", "--join", r.Join)
	r.startKeeper("c", "--join", r.Join)
	r.deposit("first")
	added := r.NewMember(gateway, proctest.Addr(r))
	r.Retry("b", "mesh", "gateway", "add", added, "--approval-out", "approval")
	r.Run("a", "mesh", "gateway", "add", added, "--approve", "--approval", "approval")
	r.StartNode(gateway, "--gateway", "--join", r.Join)
	r.StartCPUProvider(provider)
	r.AddTenant(tenant, recoveryCredits)
	await(r.mesh, "", r.findings)
	equal(r, "readiness", r.readiness(), http.StatusOK)
}

// startPrometheus gives Prometheus the shipped rules, without their waiting times.
func (r *recovery) startPrometheus() {
	rules, err := os.ReadFile(proctest.Source(r, "cli/dist/cluster/rules.yaml"))
	r.Check(err)
	r.WriteFile("rules.yaml", regexp.MustCompile(`for: .*`).ReplaceAll(rules, []byte("for: 2s")))
	config := r.WriteFile("prometheus.yaml", fmt.Appendf(nil, `
global: {scrape_interval: 3s, evaluation_interval: 1s}
rule_files: [rules.yaml]
scrape_configs: [{job_name: idlemesh, static_configs: [{targets: [%q]}]}]
`, r.web))
	r.Start("prometheus", r.Tool("prometheus", "--config.file", config, "--storage.tsdb.path", "tsdb",
		"--web.listen-address", r.prometheus))
}

// loseQuorum expects the loss in mesh status, readiness, the log and the alerts. It returns a job that is still open.
func (r *recovery) loseQuorum() string {
	id := r.submit("10s", "--detach")
	r.awaitJob(id, func(j job) bool { return j.State == "running" })
	await(r.mesh, 1, func() int { return r.entries("lease", "--job", id) })
	r.Run("a", "ledger", "prove", "0", "--out", "proof.tlog")
	r.lose("b", "c")
	await(r.mesh, http.StatusServiceUnavailable, r.readiness)
	await(r.mesh, "down no_leader no_quorum unreachable", r.findings)
	r.AwaitLog("a", "problem +kind no_leader")
	await(r.mesh, "IdlemeshKeeperDown IdlemeshNoLeader IdlemeshProblem IdlemeshQuorumLost", r.alerts)
	return id
}

// recoverFromSurvivor continues the ledger with one keeper and one more key. The third keeper returns later.
func (r *recovery) recoverFromSurvivor(openJob string) {
	r.crash("a")
	r.Run("a", "ledger", "recover")
	r.Run("a", "ledger", "recover") // Repeating the command must do no harm.
	r.startKeeper("a", "--backup", r.Path("backups"), "--backup-every", "2s")
	r.startKeeper("b")
	r.deposit("second")
	r.startKeeper("c")
	await(r.mesh, "", r.findings)
	await(r.mesh, "", r.alerts)
	r.checkBooks(openJob)
}

// restoreBackup restores all keepers from a scheduled backup of one. The gateway, which has seen later entries,
// recovers by itself.
func (r *recovery) restoreBackup() {
	id := r.submit("10s", "--detach")
	r.Until("a backup with the lease", func() bool {
		backups, _ := filepath.Glob(r.Path("backups", "*Z"))
		r.Check(os.RemoveAll(r.Path("backup")))
		// The keeper may remove a backup while it is being copied.
		if len(backups) == 0 || r.Exec(r.Tool("cp", "-a", slices.Max(backups), "backup")).Err != nil {
			return false
		}
		leases, _ := r.Try("a", "ledger", "query", "--dir", "backup", "--job", id, "--type", "lease", "-o", "name")
		return leases != ""
	})
	r.Run("a", "account", "deposit", r.Account("a"), "1", "--external", "lost")
	r.submit("0s")
	r.lose("a", "b", "c")
	r.Run("b", "ledger", "restore", "backup")
	r.startKeepers()
	r.AwaitLog(gateway, `restarting the node +why [^;\n]+$`)
	r.deposit("third")
	await(r.mesh, "", r.findings)
	r.checkBooks(id)
	r.Run(tenant, "ledger", "verify", "proof.tlog")
}

// rewindTime expects the keepers to correct ledger time after their clocks were a day ahead.
func (r *recovery) rewindTime() {
	r.crash("a", "b", "c")
	offset := r.WriteFile("offset", []byte("24h"))
	for _, name := range []string{"a", "b", "c"} {
		r.AddEnv(name, "IDLEMESH_CLOCK_OFFSET_FILE="+offset)
	}
	r.startKeepers()
	r.AddEnv("a", "IDLEMESH_CLOCK_OFFSET_FILE=")
	r.deposit("tomorrow")
	r.remove("offset")
	await(r.mesh, 1, func() int { return r.entries("rewind") })
	await(r.mesh, "", r.findings)
	r.checkBooks(r.submit("0s", "--detach"))
}

func (r *recovery) startKeeper(name string, flags ...string) {
	if name == "a" {
		flags = append(flags, "--gateway", "--http", r.web)
	}
	r.StartNode(name, append(flags, "--keeper", "--raft-timeout", "1s")...)
}

func (r *recovery) startKeepers() {
	for _, name := range []string{"a", "b", "c"} {
		r.startKeeper(name)
	}
}

func (r *recovery) crash(keepers ...string) {
	for _, name := range keepers {
		r.StopNode(name, os.Kill)
	}
}

// lose kills keepers, and deletes all but their keys and mesh files.
func (r *recovery) lose(keepers ...string) {
	r.crash(keepers...)
	for _, name := range keepers {
		r.Check(os.RemoveAll(r.Path(name, "node")))
	}
}

// deposit waits until the ledger takes a deposit of one credit.
func (r *recovery) deposit(reference string) {
	r.Retry("a", "account", "deposit", r.Account("a"), "1", "--external", reference)
	r.deposited += record.Credit
}

func (r *recovery) submit(sleep string, flags ...string) (id string) {
	submit := []string{"submit", "sleep.wasm", "--near", r.NodeID(gateway), "-o", "name", "--arg", sleep}
	return r.Run(tenant, append(submit, flags...)...)
}

// findings returns the kinds of problem in mesh status. The machine that runs the test may really be low on disk space.
func (r *recovery) findings() string {
	var status struct{ Findings []struct{ Kind string } }
	if !r.tryDecode(&status, "mesh", "status") {
		return "no status"
	}
	var kinds []string
	for _, f := range status.Findings {
		if f.Kind != "disk_low" {
			kinds = append(kinds, f.Kind)
		}
	}
	slices.Sort(kinds)
	return strings.Join(slices.Compact(kinds), " ")
}

func (r *recovery) readiness() int {
	status, _ := get("http://" + r.web + "/readyz")
	return status
}

// alerts returns the names of the firing alerts, apart from that for disk space.
func (r *recovery) alerts() string {
	var reply struct {
		Data struct {
			Alerts []struct {
				State  string
				Labels struct{ AlertName string }
			}
		}
	}
	_, body := get("http://" + r.prometheus + "/api/v1/alerts")
	if err := json.Unmarshal(body, &reply); err != nil {
		return err.Error()
	}
	var names []string
	for _, a := range reply.Data.Alerts {
		if a.State == "firing" && a.Labels.AlertName != "IdlemeshDiskFilling" {
			names = append(names, a.Labels.AlertName)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// checkBooks requires that the job ends with one payment, that the ledger verifies, and that no credit is missing.
func (r *recovery) checkBooks(id string) {
	r.Helper()
	equal(r, "the mint's balance", r.Free("a"), r.deposited)
	r.awaitJob(id, func(j job) bool { return j.State == "done" })
	equal(r, "payments", r.entries("settle", "--job", id), 1)
	r.Run(tenant, "ledger", "verify")
	await(r.mesh, recoveryCredits*record.Credit, func() record.Amount {
		var jobs []struct {
			Spent record.Amount `json:"spent_ucr"`
		}
		r.Decode(&jobs, tenant, "job", "list")
		total := r.Free(tenant)
		for _, j := range jobs {
			total += j.Spent
		}
		return total
	})
}
