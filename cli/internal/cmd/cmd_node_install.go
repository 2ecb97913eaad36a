package cmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/service"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// serviceDrain is how long a stopping service waits for its tasks to finish. It must be shorter than two minutes,
// after which systemd kills a user's services at shutdown.
const serviceDrain = 90 * time.Second

// withService adds the install and uninstall subcommands to the node command, and wraps `node run` in a supervisor.
func (t commands) withService(node *cli.Command) *cli.Command {
	run := node.Command("run")
	passed := slices.Clone(run.Flags)
	drain := func(d time.Duration) cli.Flag {
		return &cli.DurationFlag{
			Name:  "drain",
			Value: d,
			Usage: "On shutdown, wait up to `DURATION` for running tasks to finish",
		}
	}
	run.Flags, run.Action = append(run.Flags, drain(0)), t.supervise
	scope := []cli.Flag{
		&cli.BoolFlag{
			Name: "system",
			Usage: "Use a system-wide service that runs as the user who owns the --home directory (the default for " +
				"root and on Windows)",
		},
		&cli.BoolFlag{Name: "user", Usage: "Use a per-user service (the default for non-root users)"},
	}
	node.Subcommands = append(node.Subcommands, &cli.Command{
		Name: "install", Usage: "Install the node as a service that starts now and at every boot",
		Flags: slices.Concat(scope, []cli.Flag{
			drain(serviceDrain), &cli.BoolFlag{
				Name:  "dry-run",
				Usage: "Print the service definition without installing it",
			},
		}, passed),
		Description: "meshctl node install\n" +
			"meshctl node install --join INVITE --device cuda:1\n" +
			"sudo meshctl --home ~/.local/share/idlemesh node install --system",
		Action: func(c *cli.Context) error { return t.nodeInstall(c, passed) },
	}, &cli.Command{
		Name: "uninstall", Usage: "Drain, stop and remove the service; keys and earnings are kept",
		Flags: scope, Description: "meshctl node uninstall\nsudo meshctl node uninstall --system",
		Action: t.nodeUninstall,
	})
	return node
}

type serviceView struct {
	Name       string `json:"name"`
	State      string `json:"state"` // state of the OS service: "installed", "removed", "absent" or "planned"
	System     bool   `json:"system"`
	Account    string `json:"account,omitempty"`
	File       string `json:"file,omitempty"`
	Logs       string `json:"logs,omitempty"`
	Definition string `json:"definition,omitempty"`
}

func viewService(s service.Service, state string) serviceView {
	return serviceView{
		Name: service.Name, State: state, System: s.System, Account: s.Account, File: s.File(), Logs: s.Logs(),
	}
}

func (t commands) showService(c *cli.Context, v serviceView) error {
	return term.Show(t.Terminal, c, v, []term.Column[serviceView]{
		{Head: "service", Cell: func(v serviceView) string { return v.Name }},
		{Head: "state", Cell: func(v serviceView) string { return v.State }},
		{Head: "runs as", Cell: func(v serviceView) string { return v.Account }},
		{Head: "file", Cell: func(v serviceView) string { return v.File }},
		{Head: "logs", Cell: func(v serviceView) string { return v.Logs }},
	})
}

// nodeService describes the OS service that runs `meshctl node run` with the given home directory.
func nodeService(program, home string, drain time.Duration) service.Service {
	m, _, _ := localnode.JoinedMesh(home) // The node reports a damaged mesh file.
	key, hasKey := localnode.ExistingKey(localnode.NodeKeyFile(home))
	return service.Service{
		Program: program, Home: home, Drain: drain,
		Yields: !hasKey || wire.RolesIn(m.Value, key.ID())&(wire.Gateway|wire.Keeper) == 0,
		Args:   []string{"--home", home, "node", "run", "--drain", drain.String()},
	}
}

// serviceOf returns the service that the command's flags select.
func serviceOf(c *cli.Context, drain time.Duration) (s service.Service, err error) {
	if _, err := term.Operands(c, 0, 0); err != nil {
		return s, err
	}
	name, windows := term.Prefix(term.CommandName(c)), runtime.GOOS == "windows"
	dir, err := localnode.RootHome(c) // The service then follows a switch between meshes.
	switch {
	case err != nil:
		return s, err
	case c.Bool("user") && c.Bool("system"):
		return s, term.Usage("", "%s--user and --system are mutually exclusive", name)
	case c.Bool("user") && windows:
		return s, term.Usage(term.CommandName(c)+", as administrator",
			"%s--user: Windows supports only system services", name)
	case c.Bool("system") && !windows && os.Geteuid() != 0 && !c.Bool("dry-run"):
		return s, &term.Refusal{
			Status: 4, Text: name + "changing system services requires root",
			Next: fmt.Sprintf("sudo %s --system --home %s", term.CommandName(c), term.ShellWord(dir)),
		}
	}
	program, err := os.Executable()
	if err != nil {
		return s, err
	}
	s = nodeService(program, dir, drain)
	if s.System = c.Bool("system") || !c.Bool("user") && (windows || os.Geteuid() == 0); s.System {
		s.Account, err = service.AccountFor(dir)
	}
	return s, err
}

func (t commands) nodeInstall(c *cli.Context, passed []cli.Flag) error {
	s, err := serviceOf(c, c.Duration("drain"))
	if err != nil {
		return err
	}
	cfg, err := t.nodeConfig(c) // Report invalid flags now, not in the service's log at every restart.
	if err != nil {
		return err
	}
	if err := cmp.Or(checkDrain(c), checkProviderFlags(c), checkNodeFlags(c, cfg)); err != nil {
		return err
	}
	args, err := flagArgs(c, passed)
	if err != nil {
		return err
	}
	s.Args, s.Env = append(s.Args, args...), t.serviceEnv()
	if c.Bool("dry-run") {
		v := viewService(s, "planned")
		v.Definition = s.Definition()
		done, err := t.Encode(c, v)
		if !done {
			_, err = io.WriteString(t.Out, v.Definition)
		}
		return err
	}
	if err := t.joinFirst(c, s, c.String("join")); err != nil {
		return err
	}
	if err := t.install(c, s); err != nil {
		return err
	}
	return t.showService(c, viewService(s, "installed"))
}

// flagArgs converts the flags that the user set into command-line arguments for the service. Paths are made absolute,
// and --join and --name are dropped because the install command has already joined the mesh.
func flagArgs(c *cli.Context, flags []cli.Flag) (args []string, err error) {
	for _, f := range flags {
		name := f.Names()[0]
		if !c.IsSet(name) || name == "join" || name == "name" {
			continue
		}
		values := []string{c.String(name)}
		if _, many := f.(*cli.StringSliceFlag); many {
			values = c.StringSlice(name)
		}
		if (name == "policy" || name == "http-cert" || name == "backup") && values[0] != "" {
			if values[0], err = filepath.Abs(values[0]); err != nil {
				return nil, err
			}
		}
		for _, v := range values {
			args = append(args, "--"+name+"="+v)
		}
	}
	return args, nil
}

// serviceEnv returns the environment variables that the service needs to reach the mesh and find the GPU driver.
// The paths of kernel caches are left out, because the service may run as a user who cannot write there.
func (t commands) serviceEnv() (env []string) {
	for _, name := range []string{
		"HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy",
		"LD_LIBRARY_PATH", "OCL_ICD_VENDORS", "OCL_ICD_FILENAMES", "RUSTICL_ENABLE", "HSA_OVERRIDE_GFX_VERSION",
		"CUDA_PATH", "CUDA_CACHE_MAXSIZE", "CUDA_MODULE_LOADING", "CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER",
	} {
		switch value, isSet := os.LookupEnv(name); {
		case strings.EqualFold(name, "https_proxy") && strings.Contains(value, "@"):
			t.State("warning",
				name+" contains a password and was left out, because other users can read a service definition (see "+
					"docs/node-service.md for how to add it)")
		case value != "" || isSet && name == "CUDA_VISIBLE_DEVICES": // An empty list hides every GPU.
			env = append(env, name+"="+value)
		}
	}
	return env
}

// checkHomeOwner stops root from writing into a meshctl home directory that belongs to another user. A node running
// as that user could not read root's files.
func checkHomeOwner(c *cli.Context, s service.Service) error {
	if os.Geteuid() != 0 || !s.System || s.Account == "root" {
		return nil
	}
	return term.Usage(fmt.Sprintf("sudo -u %s meshctl --home %s setup",
		term.ShellWord(s.Account), term.ShellWord(s.Home)),
		"%s%s belongs to %s, who would be unable to read files that root writes there",
		term.Prefix(term.CommandName(c)), s.Home, s.Account)
}

// joinFirst joins the mesh at the given address, if there is one. It runs before the service is installed, so that
// the user sees any error directly and not only in the service's log.
func (t commands) joinFirst(c *cli.Context, s service.Service, where string) error {
	if where == "" {
		return nil
	}
	if err := checkHomeOwner(c, s); err != nil {
		return err
	}
	if err := localnode.Return(c, where); err != nil {
		return err
	}
	profile, err := localnode.Home(c)
	if err != nil {
		return err
	}
	key, err := identity.Open(localnode.KeyFile(profile))
	if err != nil {
		return err
	}
	name, err := joinName(c, where)
	if err != nil {
		return err
	}
	if addr, _, err := localnode.ParseJoin(where); err == nil { // An invitation is a secret, and is not printed.
		t.Hint("mesh", "joining "+addr)
	}
	u := localnode.User{Home: profile, Key: key, Name: name}
	handover.Report(c.Context, "join first", u.Name)
	return u.JoinOnce(c.Context, where)
}

func (t commands) install(c *cli.Context, s service.Service) error {
	if strings.Contains(s.Program, string(filepath.Separator)+"go-build") {
		return term.Usage("go build -o bin/meshctl ./cli/meshctl",
			"%s%s is a temporary binary from go run; a service needs a permanent one",
			term.Prefix(term.CommandName(c)), s.Program)
	}
	t.Hint("service", "installing; a running service is drained first")
	handover.Report(c.Context, "install", s)
	if err := s.Install(); err != nil {
		return &term.Refusal{Status: term.Status(err),
			Text: term.Prefix(term.CommandName(c)) + "no service was installed: " + err.Error(),
			Next: "meshctl node install --system as root or administrator, or meshctl node run if there is no service manager"}
	}
	systemInstall := "sudo meshctl node install --system --home "
	if err := s.Linger(); err != nil {
		t.State("warning",
			fmt.Sprintf("the node runs only while you are logged in: %v; to keep it running, uninstall it and run: %s",
				err, systemInstall+term.ShellWord(s.Home)))
	}
	if s.Account == "root" {
		t.State("warning",
			"the node runs as root, which it does not need; to run it as another user, pass that user's home: "+
				systemInstall+"DIR")
	}
	return nil
}

func (t commands) nodeUninstall(c *cli.Context) error {
	s, err := serviceOf(c, 0)
	if err != nil {
		return err
	}
	t.Hint("service", "stopping; waiting for running tasks to finish")
	v := serviceView{Name: service.Name, State: "removed", System: s.System, File: s.File()}
	handover.Report(c.Context, "uninstall", s)
	if err := s.Uninstall(); errors.Is(err, service.ErrNotInstalled) {
		v.State = "absent"
		t.State("service",
			"no service from node install was found; choose where to look with --user or --system, "+
				"or stop the package's service with: systemctl disable --now idlemesh")
	} else if err != nil {
		return &term.Refusal{Status: term.Status(err), Text: "node uninstall: " + err.Error(), Next: s.Logs()}
	}
	return t.showService(c, v)
}
