package cli

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/localnode"
	"idlemesh/cli/service"
	"idlemesh/cli/term"
	"idlemesh/mesh/durable"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/policy"
)

func (t commands) setupCommand() *cli.Command {
	return &cli.Command{
		Name: "setup", Usage: "make this machine a provider: a few questions, a check, a service",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "join", Usage: "sell to the mesh at `ADDR#MESHID`"},
			&cli.StringFlag{Name: "floor", Usage: "sell for no less than `CREDITS` per hour of this device"},
			&cli.StringFlag{Name: "hours", Usage: "sell at these `HOURS`: always, or such as \"mon-fri 18:00-08:00; sat,sun\""},
			&cli.StringFlag{Name: "zone", Usage: "hours are in time `ZONE`, such as Europe/Berlin (this machine's)"},
			&cli.BoolFlag{Name: "service", Usage: "install and start the service; --service=false does not"},
			&cli.BoolFlag{Name: "no-input", Usage: "ask nothing, as without a terminal: what no flag says stays as it is"},
		},
		Description: "meshctl setup\nmeshctl setup --join 192.0.2.7:7117#MESHID --floor 0.12 --hours \"mon-fri 18:00-08:00; sat,sun\" --service",
		Action:      t.setup,
	}
}

type setupView struct {
	Policy  string       `json:"policy"`
	Mesh    string       `json:"mesh,omitempty"`
	Zone    string       `json:"zone"`
	Checks  []finding    `json:"checks"`
	Service *serviceView `json:"service,omitempty"`
}

// An interview takes each answer from its flag, else from a person, else leaves it out.
type interview struct {
	t       commands
	c       *cli.Context
	answers *bufio.Reader // nil when nobody is asked
}

func (t commands) setup(c *cli.Context) error {
	s, err := serviceOf(c, serviceDrain)
	if err == nil {
		err = ownHome(c, s)
	}
	if err != nil {
		return err
	}
	q := interview{t: t, c: c}
	if term.IsTerminal(t.In) && !c.Bool("no-input") {
		q.answers = bufio.NewReader(t.In)
	}
	v := setupView{Policy: localnode.PolicyFile(s.Home)}
	if v.Mesh, err = q.mesh(s); err != nil {
		return err
	}
	if v.Zone, err = q.policy(v.Policy); err != nil {
		return err
	}
	t.Hint("doctor", "checking this machine")
	v.Checks = examine(health{ctx: c.Context, home: s.Home})
	if err := term.Table(t.Err, findingColumns(), v.Checks); err != nil {
		return err
	}
	if err = verdictOf(v.Checks); err == nil {
		v.Service, err = q.service(s)
	}
	return errors.Join(err, term.Show(t.Terminal, c, v, []term.Column[setupView]{
		{Head: "policy", Cell: func(v setupView) string { return v.Policy }},
		{Head: "mesh", Cell: func(v setupView) string { return cmp.Or(v.Mesh, "none joined: the node sells to itself") }},
		{Head: "time zone", Cell: func(v setupView) string { return v.Zone }},
		{Head: "next", Cell: func(v setupView) string {
			if v.Service == nil {
				return "meshctl node run, or as a service: meshctl node install"
			}
			return "meshctl node status; the service's log: " + v.Service.Logs
		}},
	}))
}

// ask hands the answer to take, and asks a person again when that refuses it.
func (q interview) ask(flag, question string, take func(string) error) error {
	if q.c.IsSet(flag) {
		return take(q.c.String(flag))
	}
	for q.answers != nil {
		fmt.Fprint(q.t.Err, term.Clean(question)+" ")
		line, err := q.line()
		if err != nil {
			return err
		}
		if err = take(line); err == nil || q.c.Err() != nil {
			return err
		}
		q.t.Complain(err)
	}
	return nil
}

// line reads an answer. Ctrl-C does not end a read, which is then left to end with the process.
func (q interview) line() (string, error) {
	lines := make(chan string, 1)
	go func() {
		defer close(lines)
		if line, err := q.answers.ReadString('\n'); err == nil {
			lines <- line
		}
	}()
	select {
	case <-q.c.Done():
		return "", q.c.Err()
	case line, ok := <-lines:
		if !ok {
			return "", term.Usage("meshctl setup --no-input", "setup: the input ended before the questions did")
		}
		return strings.TrimSpace(line), nil
	}
}

func (q interview) mesh(s service.Service) (name string, err error) {
	m, _, err := localnode.JoinedMesh(s.Home)
	if err != nil {
		return "", err
	}
	err = q.ask("join", fmt.Sprintf("Which mesh do you sell to? Its operator gives you ADDR#MESHID. [%s]", cmp.Or(m.Value.Name, "none")),
		func(where string) error { return q.t.joinFirst(q.c, s, where) })
	if err == nil {
		m, _, err = localnode.JoinedMesh(s.Home)
	}
	return m.Value.Name, err
}

// fileWords mean nothing to somebody who has typed an answer and not a file.
var fileWords = regexp.MustCompile(`policy: |line \d+: |, in quotes`)

// policy writes the answers into the file at path, and returns its time zone.
func (q interview) policy(path string) (zone string, err error) {
	text, err := term.ReadSome(path, localnode.MaxSmall)
	if errors.Is(err, fs.ErrNotExist) {
		text, err = policy.Amend(nil, policy.Change{Zone: localZone()})
	}
	p, bad := policy.Parse(text)
	if err = cmp.Or(err, bad); err != nil {
		return "", term.Usage("", "setup: %s: %v: mend or remove it", path, term.PlainError(err))
	}
	amend := func(flag string, c policy.Change) error {
		changed, err := policy.Amend(text, c)
		if err != nil {
			return term.Usage("", "setup: --%s: %s", flag, fileWords.ReplaceAllString(err.Error(), ""))
		}
		text = changed
		p, err = policy.Parse(text)
		return err
	}
	if err := amend("zone", policy.Change{Zone: q.c.String("zone")}); err != nil {
		return "", err
	}
	err = q.ask("floor", fmt.Sprintf("The least you take for an hour, in credits? 0 takes what the market gives. [%s]", humanize.Credits(p.Floor)),
		func(s string) error { return amend("floor", policy.Change{Floor: s}) })
	if err != nil {
		return "", err
	}
	hours := "always"
	if len(p.Windows) > 0 {
		hours = "as before"
	}
	err = q.ask("hours", fmt.Sprintf("When is it for sale, in %s? Such as: mon-fri 18:00-08:00; sat,sun [%s]", p.Zone, hours),
		func(s string) error { return amend("hours", policy.Change{Hours: s}) })
	if err != nil {
		return "", err
	}
	// A running node must never see the file empty, which sells everything.
	return p.Zone.String(), durable.WriteFile(path, text)
}

// localZone is the name of this machine's time zone, empty where it has none.
func localZone() string {
	link, _ := os.Readlink("/etc/localtime")
	_, zone, _ := strings.Cut(link, "zoneinfo/")
	zone = cmp.Or(strings.TrimPrefix(os.Getenv("TZ"), ":"), zone)
	if _, err := time.LoadLocation(zone); err != nil {
		return ""
	}
	return zone
}

func (q interview) service(s service.Service) (*serviceView, error) {
	wanted := false
	err := q.ask("service", "Run the node as a service, now and after every boot? [Y/n]", func(answer string) error {
		switch strings.ToLower(answer) {
		case "", "y", "yes", "true":
			wanted = true
		case "n", "no", "false":
		default:
			return term.Usage("", "setup: %q: want yes or no", answer)
		}
		return nil
	})
	if err != nil || !wanted {
		return nil, err
	}
	s.Env = q.t.serviceEnv()
	if err := q.t.install(q.c, s); err != nil {
		return nil, err
	}
	return new(viewService(s, "installed")), nil
}
