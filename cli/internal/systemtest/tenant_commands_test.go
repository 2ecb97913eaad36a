//go:build slow && linux

package systemtest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"time"

	"idlemesh/cli/internal/exchange/stripetest"
	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/mesh/meshtest"
)

// This file holds the steps of TestReleasedClient.

const (
	idPattern    = `^[a-z2-7]{52}$`
	jobPattern   = `^j-[a-z2-7]+$`
	replayPassed = `^0 +replay +yes (?s:.*)^0 +outputs +yes `
)

func (c *releasedClient) shortID(party string) string { return fmt.Sprintf("%.12s", c.NodeID(party)) }

func (c *releasedClient) useMesh() {
	c.expect(idPattern, "key show -o name")
	c.expect("lab", "mesh show")
	c.expect(c.shortID(gateway), "mesh keeper list")
	c.expect(c.shortID(gateway), "mesh gateway list")
	c.exercise("mesh status") // The exit code also depends on this machine's disk.
	c.AwaitOutput(c.shortID(gateway), tenant, "mesh", "status")
	c.expect("^fee_ppm +30000$", "mesh parameters")
	c.expect(`^\[\]$`, "mesh ban list -o json")
	c.expect("lab", "mesh leave")
	c.expect(" lab +no$", "mesh list")
	c.expect("lab", "mesh switch lab")
	c.expect(c.shortID(provider)+".*t4", "node status")
	c.expect(c.shortID(provider)+".*t4", "market offers")
	c.exercise("doctor") // The checks of this machine may fail.
	report, _ := c.Try(tenant, "doctor")
	c.Match(report, `^(mesh|gateway|network) +ok`)
}

// useJobs returns a job that has been paid.
func (c *releasedClient) useJobs() (id string) {
	c.WriteFile("tenant/alerts.yaml", []byte(`command: [sh, -c, "cat >> alerts.json"]`))
	c.expect("sent$", "alerts test")
	c.expect("", "alerts watch --once")

	c.expect("t4", "submit probe.wasm --dry-run")
	id = c.expect(jobPattern, "submit probe.wasm --transcript --audit any --input doc=doc.txt --detach -o name -- "+
		"say=hello cat=/in/doc out=r.txt=result work=100")
	c.expect("^hello\ncontent$", "job wait", id)
	c.expect("^hello\ncontent$", "job logs", id)
	c.expect("^state +done$", "job get", id)
	c.expect(id, "job list -o name")
	c.expect(`"name": "r.txt"`, "job result --output-dir out -o json", id)
	equal(c, "the output", c.ReadFile("out/r.txt"), "result")
	c.expect(replayPassed, "job replay", id)
	c.expect(`"result": "passed"`, "job check -o json", id)
	c.expect("went to "+c.shortID(provider), "job explain -o wide", id)
	c.expect(c.shortID(provider)+" .* ok", "market audit", id)
	c.expect(`^t4 \(simulated\) +1 `, "market price")
	c.expect("^tasks +1$", "market badge", c.NodeID(provider))
	c.expect("", "alerts watch --once")
	c.expect("job-ended", "alerts list")

	c.expectCode(1, "code 7|exit 7", "submit probe.wasm -- exit=7")
	c.expect("^8$", "submit probe.wasm --secret token=doc.txt -- size=/run/secrets/token")
	return id
}

func (c *releasedClient) useLedger(paidJob string) {
	payout := c.expect(`\A\d+\n`, "ledger query --type settle -o name --job", paidJob)
	c.expect("settle", "ledger tail")
	c.expect(`"free_ucr": 99\d{6}\b`, "ledger balance -o json")
	c.expect(`deposit,.*,100\.0+\b`, "ledger statement --as csv")
	c.expect(`"deposited_ucr": 100000000\b`, "ledger report -o json")
	c.expect(`^amount +ok`, "ledger trace", payout)
	c.expect("", "ledger prove --out payout.tlog", payout)
	c.expect("ok: entry "+payout, "ledger verify payout.tlog")
	c.expect("ok: entry "+payout, "ledger verify out/proof.tlog")
	c.expect(`"fetched": [1-9]`, "ledger mirror copy -o json")
	c.expect("^result +ok", "ledger verify --dir copy")
	c.WriteFile("head", []byte(c.expect("^— ", "ledger tile checkpoint")+"\n"))
	c.expectCode(7, "roots", "ledger accuse head head") // Equal tree heads are no evidence of a fork.
	c.expectCode(2, "the payout is final", "ledger challenge -o json", payout)
}

func (c *releasedClient) useOpenJobs() {
	service := c.expect(jobPattern, "submit probe.wasm --service --timeout 10m -o name -- serve=you-said-")
	c.expect("^you-said-hello", "call --data hello", service)
	c.expect(`"amount_ucr": 1500000\b`, "account top-up -o json", service, "1.5")
	c.expect("cancelled", "job cancel", service)
	c.WriteFile("long.wasm", meshtest.Guest{Steps: 1000, Pause: 300 * time.Millisecond}.Wasm())
	id := c.expect(jobPattern, "submit long.wasm --detach -o name")
	c.AwaitOutput(`"done": [1-9]`, tenant, "job", "get", id, "-o", "json")
	c.expect(id, "job stop", id)
	c.awaitJob(id, func(j job) bool { return j.State == "done" })
}

func (c *releasedClient) useData() {
	c.WriteFile("staged.txt", []byte("staged"))
	staged := c.expect(jobPattern, "data put staged.txt -o name")
	c.expect(`"name": "staged.txt"`, "data ls -o json")
	c.expect(`"erased_bytes": [1-9]`, "data rm -o json", staged)
	c.expect(`"warmed_nodes": 1`, "data warm staged.txt -o json")
	id := c.expect(jobPattern, "submit probe.wasm -o name -- say=private")
	c.expect(`"erased_bytes": [1-9]`, "job erase -o json", id)
}

func (c *releasedClient) useReservations() {
	c.expect(`"amount_ucr": 1000000\b`, "account transfer -o json", c.NodeID(provider), "1") // This funds the guarantee.
	booking := c.expect(`^r-\w+$`, "market reserve --from 2h --max-total 1 -o name")
	c.expect(booking+" .* booked", "market reservations")
	c.expect("cancelled", "market cancel -o wide", booking)
}

func (c *releasedClient) useModels() {
	c.exercise("serve")
	const answer = "Paris."
	var model bytes.Buffer
	template := map[string]any{"tokenizer.chat_template": "{% for m in messages %}{{ m.content }}{% endfor %}"}
	c.Check(modeltest.WriteScripted(&model, template, answer))
	c.expect("tiny", "models add --name tiny", c.WriteFile("tiny.gguf", model.Bytes()))
	c.expect("llama", "models show tiny")
	c.expect("tiny", "models stop tiny")
	c.expect("tiny", "models start tiny")
	c.expect("^tiny ", "models ls")
	key := c.expect(`^im-\S+$`, "key api new ada -o name")
	c.expect("^ada ", "key api ls")

	server, url := c.Serve(tenant)
	c.AddEnv(tenant, "IDLEMESH_API_KEY="+key)
	c.expect(answer, "models ask tiny Where? --url", url)
	c.Check(server.Stop(os.Interrupt))
	c.expect("ada", "key api rm ada")
	c.expect(`"sent": 1`, "batch tiny doc.txt answers.jsonl -o json")
	c.Match(c.ReadFile("answers.jsonl"), answer)
	c.expect(`name +\w+/tiny`, "models publish tiny --licence mit --no-benchmark")
	c.expect("file +on the mesh", "models use tiny --name shared")
	c.expect(answer, "run shared Where?")
	c.expect("tiny", "models unpublish tiny")
	c.expect("tiny", "models rm tiny")
}

func (c *releasedClient) useMoney() {
	c.expect("vision", "account name vision")
	c.expect("^kind +stake$", "account stake 20")
	c.expect(`"staked_ucr": 20000000\b`, "account show -o json")
	c.expect("^kind +unstake$", "account unstake 5")
	c.expect(`"withdrawal": "\w{52}"`, "account withdraw 4 --external customer-17 -o json")
	stripe := httptest.NewServer(&stripetest.Server{})
	c.Cleanup(stripe.Close)
	addr := proctest.Addr(c)
	c.Run(gateway, "exchange", "set", "--currency", "EUR", "--rate", "0.10", "--url", "http://"+addr)
	c.AddEnv(gateway, "STRIPE_SECRET_KEY="+stripetest.Key, "STRIPE_WEBHOOK_SECRET="+stripetest.WebhookSecret)
	c.Start("exchange", c.Command(gateway, "exchange", "run", "--http", addr, "--stripe-api", stripe.URL))
	c.Until("the exchange", func() bool {
		status, _ := get("http://" + addr)
		return status != 0
	})
	c.expect("1 credit = 0.10 EUR", "exchange show")
	c.expect(`https://checkout\.invalid/`, "account buy 20")
	c.expect(`https://\w+\.invalid/`, "account payout --email buyer@example.org --country DE")
}

// useLocalCommands runs the commands that work on files, and the dashboard.
func (c *releasedClient) useLocalCommands() {
	c.expect("meshctl|version", "version")
	c.expect("complete", "completion bash")
	c.expect("meshctl submit", "new project")
	c.WriteFile("hello.wasm", meshtest.Guest{Says: "hello\n"}.Wasm())
	c.expect(c.Account(tenant), "module build hello.wasm built.wasm -o json")
	c.expect(c.Account(tenant), "module sign hello.wasm signed.wasm -o json")
	c.expect(c.Account(tenant), "module show signed.wasm -o json")
	c.expect("^hello$", "submit signed.wasm")
	c.exercise("dashboard")
	c.Match(c.dashboardPage("/tenant"), c.expect(jobPattern, "job list --limit 1 -o name"))
}

// dashboardPage starts the dashboard, signs in with the link that it prints, and returns a page.
func (c *releasedClient) dashboardPage(path string) string {
	addr := proctest.Addr(c)
	dashboard := c.Start("dashboard", c.Command(tenant, "dashboard", "--http", addr))
	defer dashboard.Stop(os.Interrupt)
	link := regexp.MustCompile(`http://\S+`)
	c.AwaitLog("dashboard", link.String())
	jar, err := cookiejar.New(nil)
	c.Check(err)
	browser := http.Client{Jar: jar}
	reply, err := browser.Get(strings.Replace(link.FindString(c.LogOf("dashboard")), "/?", path+"?", 1))
	c.Check(err)
	page, err := io.ReadAll(reply.Body)
	c.Check(errors.Join(err, reply.Body.Close()))
	return string(page)
}

// useKeys starts with a new home, because a key with open disputes cannot be registered.
func (c *releasedClient) useKeys() {
	c.Check(os.RemoveAll(c.Path(tenant)))
	c.expect("lab", "mesh join", c.Join)
	c.Run(gateway, "account", "deposit", c.Account(tenant), "10", "--external", "second-key")
	var recovery struct {
		Public string `json:"public_key"`
	}
	c.Decode(&recovery, "safe", "key", "new")
	c.expect("^kind +register$", "key register --recovery", recovery.Public)
	account := c.expect(idPattern, "account show -o name")
	c.expect(`"next_key": "\w{52}"`, "key rotate --to next.key -o json")
	c.expect("^kind +veto$", "key veto --recovery safe/key", account)
	c.expect("^kind +revoke$", "key revoke")
	c.expectCode(4, "does not act for account", "account transfer", c.NodeID(provider), "1")
}

// useTeam starts with a new home, and joins a team that the release has created and today's node runs.
func (c *releasedClient) useTeam() {
	const operator = "team-operator"
	c.Check(os.RemoveAll(c.Path(tenant)))
	c.SetProgram(operator, c.release)
	c.Run(operator, "mesh", "init", "--team", "--name", "crew", "--addr", proctest.Addr(c))
	c.SetProgram(operator, c.Program)
	c.StartNode(operator, "--gateway", "--keeper")
	c.expect("crew", "mesh join --name ann", c.Retry(operator, "mesh", "invite"))
	c.expect(" ann ", "mesh member list")
	c.expect("first operator", "mesh operator list")
}
