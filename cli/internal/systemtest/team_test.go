//go:build slow && linux

package systemtest

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"idlemesh/cli/internal/proctest"
	"idlemesh/sandbox/sandboxtest"
)

var moneyWords = regexp.MustCompile(`(?i)\b(cr|credits?|balances?|budget|escrow|held back|holdback|probation|` +
	`fined|a fine|pa(y|ys|id|yments?|youts?)|price[sd]?|costs?|spent|bill(ed)?|charged?|refund(ed)?|earn\w*|sale|` +
	`sells?|selling|sold|vouched|cheap\w*|income|withdrawals?|deposits?|stake[sd]?|ask/h)\b`)

// cacheDistilBERT downloads the model unless it is cached, because the hosts have no way to the hub.
const cacheDistilBERT = `
from transformers import AutoModel, AutoTokenizer
for loader in AutoModel, AutoTokenizer:
    try:
        loader.from_pretrained("distilbert/distilbert-base-uncased", local_files_only=True)
    except (OSError, ValueError):
        loader.from_pretrained("distilbert/distilbert-base-uncased")
`

// A team runs commands as people do, and fails the test if any of their output speaks of money.
type team struct {
	network
	invitation string
}

// TestTeam follows the README's commands for a team, on three hosts and without any further flag.
func TestTeam(t *testing.T) {
	t.Parallel()
	t.Run("first-week", func(t *testing.T) {
		module := sandboxtest.Build(t, "./testdata/team/array")
		proctest.Need(t, "curl", "script")
		inTeam(t, func(m team) {
			m.Match(m.say(tenant, "submit", m.WriteFile("array.wasm", module)), `largest 1\.000`)
			job := m.wantInLedger()
			m.lookAround(job)
			m.browse(job)
		})
	})
	t.Run("first-machine-is-lost", func(t *testing.T) {
		proctest.Need(t, "script")
		inTeam(t, team.loseFirstMachine)
	})
	t.Run("distilbert", func(t *testing.T) {
		proctest.NeedPython(t, "torch", "transformers", "accelerate")
		if out, err := exec.Command("python3", "-c", cacheDistilBERT).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		inTeam(t, func(m team) {
			m.Timeout = proctest.ModelTimeout
			python := m.commandAt(tenant, "python3", "-m", "idlemesh", m.testdata("team/train.py"))
			python.Env = append(python.Env, "IDLEMESH_HOME="+m.Path(tenant), "IDLEMESH_MESHCTL="+m.Program,
				"PYTHONPATH="+proctest.Source(t, "cli/python"), "HF_HUB_OFFLINE=1")
			r := m.MustExec(python)
			m.Match(m.wantNoMoney("train.py", r.Stdout+r.Stderr), "30 training and 0 evaluation batches ran on the mesh")
			equal(t, "the checkpoint exists", m.exists("out/checkpoint-30/model.safetensors"), true)
			m.wantInLedger()
		})
	})
}

// inTeam forms a team of an operator, a member who shares a machine, and one who only runs jobs.
func inTeam(t *testing.T, test func(team)) {
	proctest.Need(t, "sysctl")
	proctest.Isolate(t, func() {
		m := team{network: newNetwork(t)}
		m.say(gateway, "mesh", "init", "--team")
		m.StartNode(gateway)
		m.invitation = m.Retry(gateway, "mesh", "invite", "--uses", "10")
		m.StartNode(provider, "--join", m.invitation, "--name", "bob")
		m.say(tenant, "mesh", "join", m.invitation, "--name", "ann")
		m.AwaitLog(provider, "shared with the team")
		test(m)
		m.wantNoMoney("the logs", m.LogOf(gateway)+m.LogOf(provider))
	})
}

// loseFirstMachine follows team.md: the operator ends a job and removes its member, and another restores the team.
func (m team) loseFirstMachine() {
	const leaver, returner, colleague = tenant + ".eve", tenant + ".eve-again", tenant + ".carl"
	m.Run(leaver, "mesh", "join", m.invitation, "--name", "eve")
	m.Run(colleague, "mesh", "join", m.invitation, "--name", "carl")
	m.StartNode(colleague)
	m.say(gateway, "mesh", "operator", "add", "bob")
	job := m.Run(leaver, "submit", "echo", "--service", "-o", "name")
	m.AwaitOutput(job+` +eve +running`, tenant, "job", "list", "--all")
	m.say(gateway, "job", "cancel", job, "--reason", "the lecture needs the GPU")
	m.AwaitOutput("the lecture needs the GPU", leaver, "job", "get", job)
	m.say(gateway, "mesh", "member", "remove", "eve", "--reason", "has left the lab")
	m.fails(4, "", leaver, "submit", "hello")
	m.fails(4, "", returner, "mesh", "join", m.invitation)
	m.say(tenant, "submit", "hello")
	earlier := m.Run(tenant, "job", "get", "-o", "name")
	m.Match(m.say(tenant, "mesh", "status"), "until an operator runs meshctl mesh restore on "+m.NodeID(provider)[:12])

	m.StopNode(gateway, os.Kill)
	m.Check(os.RemoveAll(m.Path(gateway)))
	m.ip(gateway, "link set eth0 down")
	m.say(provider, "mesh", "restore")
	m.Match(m.Retry(tenant, "submit", "hello"), "(?i)hello")
	m.Match(m.Retry(tenant, "submit", "hello", "--node", "carl"), "(?i)hello")
	m.Match(m.say(tenant, "ledger", "query", "--job", earlier), `\bjob\b`, `\bsettle\b`)
	m.Match(m.say(tenant, "mesh", "member", "list"), "ann", "bob", "carl")
	m.say(tenant, "ledger", "verify")
	m.fails(4, "", leaver, "submit", "hello")
	m.Match(m.say(provider, "mesh", "invitation", "list"), "revoked")

	m.AwaitOutput("copies of the ledger: on 1 other", provider, "mesh", "status")
	equal(m.TB, "a node without a role has restarted", strings.Contains(m.LogOf(colleague), "restarting"), false)
	m.say(provider, "mesh", "keeper", "add", "carl")
	m.AwaitOutput(`votes`, provider, "mesh", "keeper", "list")
}

func (m team) wantNoMoney(source, text string) string {
	m.Helper()
	m.Logf("%s:\n%s", source, text)
	if words := moneyWords.FindAllString(text, -1); words != nil {
		m.Errorf("%s speaks of money: %q", source, words)
	}
	return text
}

// say runs a command in a terminal, which shows more than a pipe does, and returns all that it has printed.
func (m team) say(party string, args ...string) string {
	m.Helper()
	cmd := m.Command(party, args...)
	line := "'" + strings.Join(cmd.Args, "' '") + "'"
	cmd.Args = []string{"-qec", line, "/dev/null"}
	m.wrap(cmd, "script")
	return m.wantNoMoney(party+" "+strings.Join(args, " "), m.MustExec(cmd).Stdout)
}

// wantInLedger requires the ledger to show that the tenant's latest job ran on another member's node. It returns the
// job's ID.
func (m team) wantInLedger() (job string) {
	m.Helper()
	job = m.Run(tenant, "job", "get", "-o", "name")
	m.Match(m.say(tenant, "ledger", "query", "--job", job), `\bjob\b`, `\blease\b`, `\bsettle\b`)
	m.say(tenant, "ledger", "report")
	var rows []struct {
		Account, Owner string
		Work           uint64
	}
	m.Decode(&rows, tenant, "ledger", "report")
	if len(rows) == 0 || rows[0].Account != m.Account(tenant) || rows[0].Owner == rows[0].Account || rows[0].Work == 0 {
		m.Fatalf("the report does not show the tenant's work on a colleague's device: %+v", rows)
	}
	return job
}

// lookAround runs the commands with which members find out what has happened.
func (m team) lookAround(job string) {
	for party, lines := range map[string]string{
		tenant: "submit hello --dry-run; submit hello; job ls; job get JOB -o wide; job explain JOB; job check JOB; " +
			"market offers; market audit JOB; account show; mesh show; ledger query; ledger verify; node status; " +
			"ledger mirror copy",
		provider: "node status -o wide; node explain; node pause; node status; node resume; setup --no-input",
		gateway:  "mesh status; mesh invitation ls",
	} {
		for line := range strings.SplitSeq(strings.ReplaceAll(lines, "JOB", job), ";") {
			m.say(party, strings.Fields(line)...)
		}
	}
	m.fails(2, "this mesh is a team", tenant, "ledger", "balance")
	m.fails(2, "this mesh is a team", provider, "node", "earnings")
}

// browse reads the text of each page of the dashboard, as the member who has a use for it.
func (m team) browse(job string) {
	var details struct{ Ref string }
	m.Decode(&details, tenant, "job", "get", job)
	link := regexp.MustCompile(`http://\S+\?\S+`)
	markup := regexp.MustCompile(`<[^>]*>`)
	for party, paths := range map[string]string{
		tenant:   "/ /tenant /tenant/jobs/" + details.Ref + " /team /models /auditor /auditor/entries/5",
		provider: "/ /provider",
		gateway:  "/ /operator",
	} {
		log, cookies := party+"-dashboard", party+".cookies"
		m.Start(log, m.Command(party, "dashboard"))
		m.AwaitLog(log, link.String())
		login := m.commandAt(party, "curl", "--fail", "--silent", "--cookie-jar", cookies, "--output", os.DevNull,
			"--write-out", "%{redirect_url}", link.FindString(m.LogOf(log)))
		origin := strings.TrimSuffix(m.Exec(login).Stdout, "/")
		for path := range strings.FieldsSeq(paths) {
			var page string
			m.Until("the page "+path, func() bool {
				page = m.Exec(m.commandAt(party, "curl", "--fail", "--silent", "--cookie", cookies, origin+path)).Stdout
				return strings.Contains(page, "</html>") && !strings.Contains(page, "Reading the ledger") &&
					!strings.Contains(page, `<p class="problem">`)
			})
			m.wantNoMoney(party+"'s page "+path, strings.Join(strings.Fields(markup.ReplaceAllString(page, " ")), " "))
		}
	}
}
