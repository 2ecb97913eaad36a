package cmd

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/pricing"
	"idlemesh/cli/internal/service"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider/policy"
)

func (t commands) setupCommand() *cli.Command {
	return &cli.Command{
		Name: "setup", Usage: "Set up this machine as a provider, interactively",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "join", Usage: "Join a mesh, given an `INVITE` or ADDR#MESHID"},
			nameFlag(),
			&cli.StringFlag{Name: "floor", Usage: "Minimum price for this device, in `CREDITS` per hour"},
			&cli.StringFlag{
				Name:  "hours",
				Usage: "`HOURS` when the device is for sale: always, or a schedule such as \"mon-fri 18:00-08:00; sat,sun\"",
			},
			&cli.StringFlag{
				Name:  "zone",
				Usage: "Time `ZONE` of --hours, such as Europe/Berlin (default: this machine's)",
			},
			&cli.StringFlag{
				Name:  "memory",
				Usage: "`SIZE` of memory that a CPU sells to all tenants together (default: half of the machine's)",
			},
			&cli.StringFlag{
				Name:  "reclaim-on",
				Usage: "Take the device back on these `SIGNALS` of your presence: none, or a list of input, fullscreen and battery",
			},
			&cli.BoolFlag{
				Name:  "own-kernels",
				Usage: "Let other accounts run their own kernels; --own-kernels=false forbids it (default: on a CPU or in a team)",
			},
			&cli.BoolFlag{
				Name:  "service",
				Usage: "Install and start the node as a system service; use --service=false to skip this",
			},
			&cli.BoolFlag{Name: "no-input", Usage: "Do not prompt; change only the settings given as flags"},
		},
		Description: "meshctl setup\n" +
			"meshctl setup --join INVITE --floor 0.12 --hours \"mon-fri 18:00-08:00; sat,sun\" --service",
		Action: t.setup,
	}
}

type setupView struct {
	Policy  string          `json:"policy"`
	Mesh    string          `json:"mesh,omitempty"`
	Zone    string          `json:"zone"`
	Checks  []finding       `json:"checks"`
	Service *serviceView    `json:"service,omitempty"`
	Advice  *pricing.Advice `json:"estimate,omitempty"`
}

// A prompter reads each `meshctl setup` setting from a flag, or prompts the user if the flag is unset. Without a
// terminal, a setting that has no flag stays unchanged.
type prompter struct {
	t       commands
	c       *cli.Context
	answers *bufio.Reader // nil if prompting is disabled
}

func (t commands) setup(c *cli.Context) error {
	s, err := serviceOf(c, serviceDrain)
	if err == nil {
		err = checkHomeOwner(c, s)
	}
	if err != nil {
		return err
	}
	q := prompter{t: t, c: c}
	if term.IsTerminal(t.In) && !c.Bool("no-input") {
		q.answers = bufio.NewReader(t.In)
	}
	if err := refuseOverriddenFlags(c, s); err != nil {
		return err
	}
	if err := q.join(s); err != nil {
		return err
	}
	profile, mesh, err := currentMesh(c)
	if err != nil {
		return err
	}
	v := setupView{Policy: localnode.PolicyFile(profile), Mesh: mesh, Advice: q.advice(profile)}
	if v.Zone, err = q.policy(v.Policy, v.Advice); err != nil {
		return err
	}
	t.Hint("doctor", "checking this machine")
	v.Checks = runChecks(health{ctx: c.Context, home: profile})
	if err := term.Table(t.Err, findingColumns()[:3], v.Checks); err != nil {
		return err
	}
	printRemedies(t.Err, v.Checks)
	if err = checksError(v.Checks); err == nil {
		v.Service, err = q.service(s)
	}
	if err == nil {
		err = q.sharing(v.Policy, describeHost(), mesh != "" && !term.InTeam(c))
	}
	return errors.Join(err, term.Show(t.Terminal, c, v, []term.Column[setupView]{
		{Head: "policy", Cell: func(v setupView) string { return v.Policy }},
		{Head: "mesh", Cell: func(v setupView) string { return cmp.Or(v.Mesh, "none joined (single-node mode)") }},
		{Head: "time zone", Cell: func(v setupView) string { return v.Zone }},
		{Head: "next", Cell: func(v setupView) string {
			if v.Service == nil {
				return "meshctl node run, or as a service: meshctl node install"
			}
			return "meshctl node status; service logs: " + v.Service.Logs
		}},
	}))
}

// ask passes the flag's value or the user's answer to the callback, and prompts again if the callback rejects an
// answer.
func (q prompter) ask(flag, question string, take func(string) error) error {
	if q.c.IsSet(flag) {
		return take(q.c.String(flag))
	}
	for q.answers != nil {
		fmt.Fprint(q.t.Err, term.Clean(question)+" ")
		line, err := q.readLine()
		if err != nil {
			return err
		}
		if err = take(line); err == nil || q.c.Err() != nil {
			return err
		}
		q.t.PrintError(err)
	}
	return nil
}

var errInputEnded = term.Usage("meshctl setup --no-input", "setup: input ended before all questions were answered")

// readLine reads one answer from the user. Reading from stdin cannot be interrupted, so after Ctrl-C the reading
// goroutine is left running until the process exits.
func (q prompter) readLine() (string, error) {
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
			return "", errInputEnded
		}
		return strings.TrimSpace(line), nil
	}
}

// currentMesh returns the directory of the profile in use, and the name of its mesh or "".
func currentMesh(c *cli.Context) (profile, name string, err error) {
	if profile, err = localnode.Home(c); err != nil {
		return "", "", err
	}
	m, _, err := localnode.JoinedMesh(profile)
	return profile, m.Value.Name, err
}

func (q prompter) join(s service.Service) error {
	_, name, err := currentMesh(q.c)
	if err != nil {
		return err
	}
	joins := false
	question := fmt.Sprintf("Mesh to join (an invitation or ADDR#MESHID from its operator) [%s]:", cmp.Or(name, "none"))
	err = q.ask("join", question, func(where string) error {
		joins = where != ""
		return q.t.joinFirst(q.c, s, where)
	})
	if err != nil || joins {
		return err
	}
	return term.RefuseFlags(q.c, "name", "applies only when joining with an invitation", "meshctl account name NAME")
}

// policy asks for the provider's minimum price and selling hours, and writes them to the policy file at path. It
// returns the policy's time zone.
func (q prompter) policy(path string, advice *pricing.Advice) (zone string, err error) {
	p, err := readPolicyDraft(path)
	if err != nil {
		return "", err
	}
	for _, flag := range []struct {
		name   string
		change policy.Change
	}{
		{"zone", policy.Change{Zone: q.c.String("zone")}},
		{"memory", policy.Change{Memory: q.c.String("memory")}},
		{"reclaim-on", policy.Change{ReclaimOn: q.c.String("reclaim-on")}},
		{"own-kernels", policy.Change{OwnKernels: q.givenValue("own-kernels")}},
	} {
		if err := p.amend(flag.name, flag.change); err != nil {
			return "", err
		}
	}
	if err := q.askFloor(p, advice); err != nil {
		return "", err
	}
	hours := "always"
	if len(p.Windows) > 0 {
		hours = "keep current"
	}
	err = q.ask("hours", fmt.Sprintf("Hours on offer in %s (for example: mon-fri 18:00-08:00; sat,sun) [%s]:",
		p.Zone, hours),
		func(s string) error { return p.amend("hours", policy.Change{Hours: s}) })
	if err != nil {
		return "", err
	}
	return p.Zone.String(), p.write()
}

// givenValue returns the value of a flag as text, or "" if the command line lacks the flag.
func (q prompter) givenValue(flag string) string {
	if !q.c.IsSet(flag) {
		return ""
	}
	return q.c.String(flag)
}

// localZone returns the name of this machine's time zone, or "" if it is unknown.
func localZone() string {
	link, _ := os.Readlink("/etc/localtime")
	_, zone, _ := strings.Cut(link, "zoneinfo/")
	zone = cmp.Or(strings.TrimPrefix(os.Getenv("TZ"), ":"), zone)
	if _, err := time.LoadLocation(zone); err != nil {
		return ""
	}
	return zone
}

// parseConsent parses the answer to a question whose default is yes.
func parseConsent(answer string) (bool, error) {
	switch strings.ToLower(answer) {
	case "", "y", "yes", "true":
		return true, nil
	case "n", "no", "false":
		return false, nil
	}
	return false, term.Usage("", "setup: %q: answer yes or no", answer)
}

func (q prompter) service(s service.Service) (*serviceView, error) {
	wanted := false
	err := q.ask("service", "Run the node as a service, now and at every boot? [Y/n]", func(answer string) (err error) {
		wanted, err = parseConsent(answer)
		return err
	})
	if err != nil || !wanted {
		return nil, err
	}
	s.Env = q.t.serviceEnv()
	if err := q.keepInstalledSettings(&s); err != nil {
		return nil, &term.Refusal{
			Status: 1, Text: "setup: the service is unchanged, because its flags cannot be read: " + err.Error(),
			Next: "restart the service, or replace it with meshctl node install",
		}
	}
	if err := q.t.install(q.c, s); err != nil {
		return nil, err
	}
	return new(viewService(s, "installed")), nil
}

// keepInstalledSettings gives s the flags of the home's installed service, and those of its environment variables that
// s does not set.
func (q prompter) keepInstalledSettings(s *service.Service) error {
	args, env, err := s.InstalledSettings()
	if errors.Is(err, service.ErrNotInstalled) {
		return nil
	}
	if err != nil {
		return err
	}
	command := "meshctl " + term.ShellWords(args)
	if !sameFile(flagValue(args, "home"), s.Home) {
		q.t.State("warning", "replacing the service of another home, which ran: "+command)
		return nil
	}
	if !slices.Equal(args, s.Args) {
		q.t.State("service", "keeping the installed flags: "+command)
	}
	s.Args = args
	if drain, err := humanize.ParseDuration(flagValue(args, "drain")); err == nil {
		s.Drain = drain
	}
	for _, variable := range env {
		name, _, _ := strings.Cut(variable, "=")
		if !slices.ContainsFunc(s.Env, func(v string) bool { return strings.HasPrefix(v, name+"=") }) {
			s.Env = append(s.Env, variable)
		}
	}
	for _, name := range []string{"floor", "policy"} {
		if value := flagValue(args, name); value != "" {
			q.t.State("warning", fmt.Sprintf("the service's --%s=%s takes precedence over the settings of setup; "+
				"to remove it, run meshctl node install with only the other flags", name, value))
		}
	}
	return nil
}

// refuseOverriddenFlags refuses the settings that the home's installed service would override with its own flags.
func refuseOverriddenFlags(c *cli.Context, s service.Service) error {
	args, _, err := s.InstalledSettings()
	if err != nil || !sameFile(flagValue(args, "home"), s.Home) {
		return nil // If the service's flags cannot be read, replacing the service reports that.
	}
	home, err := localnode.Home(c)
	if err != nil {
		return err
	}
	const next = "run meshctl node install with only the service's other flags, and then setup again"
	if file := flagValue(args, "policy"); file != "" && !sameFile(file, localnode.PolicyFile(home)) {
		return term.RefuseFlags(c, "floor hours zone memory reclaim-on own-kernels",
			"would not reach the installed service, which reads the policy in "+file, "edit that file, or "+next)
	}
	if floor := flagValue(args, "floor"); floor != "" {
		return term.RefuseFlags(c, "floor", "would not reach the installed service, which has --floor="+floor, next)
	}
	return nil
}

// flagValue returns the last value that a command line gives to a flag, or "".
func flagValue(args []string, name string) (value string) {
	for i, arg := range args {
		if v, ok := strings.CutPrefix(arg, "--"+name+"="); ok {
			value = v
		} else if arg == "--"+name && i+1 < len(args) {
			value = args[i+1]
		}
	}
	return value
}

func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
