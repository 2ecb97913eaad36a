//go:build slow && linux

package systemtest

import (
	"bytes"
	"os"
	"testing"

	"idlemesh/gpu/model/modeltest"
	"idlemesh/ledger/record"
	"idlemesh/sandbox/sandboxtest"
)

// TestPaidJob runs one job on a mesh of three processes with default flags, and verifies the ledger.
func TestPaidJob(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	m.StartGateway()
	m.StartProvider(provider, "--device", "cpu")
	m.AddTenant(tenant, 10)
	m.AwaitLog(provider, "for sale")

	m.Match(m.Run(tenant, "submit", "hello"), "hello from the sandbox")
	j := m.job(m.Run(tenant, "job", "list", "-o", "name"))
	if !j.all(task.succeeded) || j.Spent == 0 || j.Tasks[0].Provider != m.NodeID(provider) {
		t.Errorf("got %+v, want a paid job on the provider", j)
	}
	m.Run(tenant, "ledger", "verify")
}

// growingModule grows its memory by 3.5 GiB, ignores the result and exits with 0.
const growingModule = "\x00asm\x01\x00\x00\x00" +
	"\x01\x04\x01\x60\x00\x00" + // types
	"\x03\x02\x01\x00" + // functions
	"\x05\x03\x01\x00\x01" + // memory
	"\x07\x13\x02\x06memory\x02\x00\x06_start\x00\x00" + // exports
	"\x0a\x0b\x01\x09\x00\x41\x80\xc0\x03\x40\x00\x1a\x0b" // code

// TestBilling checks with default flags that an honest provider is paid for tasks that reach a limit, for short tasks,
// and beside a competitor.
func TestBilling(t *testing.T) {
	t.Parallel()
	m := newBillingMesh(t)
	grow := m.WriteFile("grow.wasm", []byte(growingModule))

	// A node declines a job whose memory it cannot grant, and is paid for one that exceeds its own limit.
	m.fails(3, "declines this job: the job may use", tenant, "submit", grow, "--memory", "4GiB")
	m.checkTasks(task.paid, grow, "--memory", "2GiB")

	// Short tasks are not free.
	m.checkTasks(func(t task) bool { return t.Price == 1 }, filesModule, "--shards", "4", "--", "0", "0")

	// A second provider lowers the price of gold to about half of the maximum, and bronze costs 65 % of that.
	isGold := func(rate record.Amount) bool { return rate > 200_000 && rate < 350_000 }
	isBronze := func(rate record.Amount) bool { return rate > 130_000 && rate < 200_000 }
	m.StartCPUProvider("second")
	await(m, 2, m.offers)
	m.checkTasks(func(t task) bool { return isGold(t.Rate) }, filesModule, "--tier", "gold", "--", "0", "0")
	m.checkTasks(func(t task) bool { return isBronze(t.Rate) }, filesModule, "--", "0", "0")
	var offers [2]struct {
		Price record.Amount `json:"price_ucr_per_gpu_hour"`
	}
	m.Decode(&offers, tenant, "market", "offers")
	if !isBronze(offers[0].Price) || !isBronze(offers[1].Price) {
		t.Errorf("the listed prices are %v", offers)
	}

	equal(t, "cut leases", m.entries("lease-cut"), 0)
	m.Run(tenant, "ledger", "verify")
}

// TestBillingOfLongPaths expects outputs with long paths to be delivered up to their limit, and paid beyond it.
func TestBillingOfLongPaths(t *testing.T) {
	t.Parallel()
	m := newBillingMesh(t)
	m.checkTasks(func(t task) bool { return t.paid() && t.Receipt.End == "exited" }, filesModule, "--", "1200", "15")
	m.checkTasks(func(t task) bool { return t.paid() && t.Receipt.End == "over-limit" }, filesModule, "--", "4500", "15")
	equal(t, "cut leases", m.entries("lease-cut"), 0)
	m.Run(tenant, "ledger", "verify")
}

// TestStoppingNodeDelivers stops a provider in the middle of a task, which is drawn because the provider is new.
func TestStoppingNodeDelivers(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	m.WriteFile(filesModule, sandboxtest.Build(t, "./testdata/billing"))
	m.StartGateway()
	m.AddTenant(tenant, 10)
	m.StartProvider(provider, "--device", "cpu", "--drain", "1h")
	await(m, 1, m.offers)

	id := m.detach(filesModule, "--", "0", "0", "2s")
	m.AwaitLog(provider, "lease begun")
	m.StopNode(provider, os.Interrupt)
	equal(t, "settlements", m.entries("settle"), 1)
	if m.entries("delivered")+m.entries("check") == 0 {
		t.Errorf("the node has stopped before its delivery:\n%s", m.LogOf(provider))
	}
	m.awaitJob(id, func(j job) bool { return j.all(task.paid) })
}

// TestUncheckedWorkIsSaidToBeSo has one provider, whose device is larger than any gateway's memory for checks.
func TestUncheckedWorkIsSaidToBeSo(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	m.StartGateway()
	m.AddTenant(tenant, 10)
	m.StartProvider(provider, "--device", "cpu", "--cpu-memory", "1000GiB")
	await(m, 1, m.offers)
	m.AwaitOutput(`cannot check: tasks that use more than .* on 1 of 1 provider\n  to check them, add`,
		tenant, "mesh", "status")

	id := m.detach("hello", "--audit", "none")
	m.Run(tenant, "job", "wait", id)
	m.Match(m.Run(tenant, "job", "get", id), `bill .* · unchecked`)
	m.AwaitOutput(`unchecked results: 1 opted-out\n`, tenant, "mesh", "status")
}

// TestBatchMarksUncheckedBill expects the mark in the table and in JSON, and only for a replica without checks.
func TestBatchMarksUncheckedBill(t *testing.T) {
	t.Parallel()
	m := newBillingMesh(t)
	var model bytes.Buffer
	m.Check(modeltest.WriteScripted(&model, nil, "Paris."))
	m.Run(tenant, "models", "add", "--name", "tiny", m.WriteFile("tiny.gguf", model.Bytes()))
	input := m.WriteFile("in.txt", []byte("Where?"))
	batch := func(output string, flags ...string) string {
		return m.Run(tenant, append([]string{"batch", "tiny", input, output}, flags...)...)
	}
	m.Match(batch("table.jsonl", "--audit", "none"), `cost .* · unchecked`)
	m.Match(batch("unchecked.jsonl", "--audit", "none", "-o", "json"), `"unchecked": true`)
	m.Match(batch("checked.jsonl", "-o", "json"), `"unchecked": false`)
}

const filesModule = "files.wasm"

// newBillingMesh starts a mesh with one provider, and writes filesModule.
func newBillingMesh(t *testing.T) mesh {
	m := newMesh(t)
	m.WriteFile(filesModule, sandboxtest.Build(t, "./testdata/billing"))
	m.StartGateway()
	m.AddTenant(tenant, 10)
	m.StartCPUProvider("first")
	await(m, 1, m.offers)
	return m
}

// paid reports whether the task's first attempt has passed its check and earned something.
func (t task) paid() bool { return t.Attempt == 1 && t.Check.Result == "passed" && t.Price > 0 }

// checkTasks submits a job, waits for its checks, and requires a condition of each task.
func (m mesh) checkTasks(holds func(task) bool, args ...string) {
	m.Helper()
	j := m.awaitJob(m.detach(args...), func(j job) bool {
		return j.Ended != nil && j.all(func(t task) bool { return t.Check.Result != "pending" })
	})
	if !j.all(holds) {
		m.Errorf("%q: got the tasks %+v", args, j.Tasks)
	}
}
