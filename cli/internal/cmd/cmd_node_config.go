package cmd

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/presence"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/node"
	"idlemesh/sandbox"
)

// nodeConfig builds the node's configuration from the flags.
func (t commands) nodeConfig(c *cli.Context) (node.Config, error) {
	cfg := node.Config{Auditor: c.Bool("auditor"), Gateway: c.Bool("gateway"), Provider: c.Bool("provider"),
		Keeper: c.Bool("keeper"), Witness: c.Bool("witness"),
		Listen: c.String("listen"), Now: localnode.Now, Log: slog.New(term.NewEventLog(t.Err))}
	cfg.Presence = presence.New(cfg.Log).Present
	cfg.Bundled = func(ctx context.Context, name string) ([]byte, error) {
		return jobspec.LoadBundled(ctx, t.Terminal, name)
	}
	err := localnode.ReadListen(c, &cfg)
	if err != nil {
		return cfg, err
	}
	if cfg.Policy, _, err = localnode.ReadPolicy(c); err != nil {
		return cfg, err
	}
	quota, err := sizeFlag(c, "quota", 1, 1<<50, "up to 1PiB")
	if err != nil {
		return cfg, err
	}
	cfg.Quota = int64(quota)
	if cfg.Hub, err = localnode.ReadHub(c, cfg.Log); err != nil {
		return cfg, err
	}
	if cfg.Heartbeat, err = raftTimeout(c); err != nil {
		return cfg, err
	}
	if err := readBackupFlags(c, &cfg); err != nil {
		return cfg, err
	}
	cfg.CheckMemory = localnode.OwnMemory()
	if cfg.Workers.CPUMemory, err = sizeFlag(c, "cpu-memory", 1<<20, 1<<50, "from 1MiB to 1PiB"); err != nil {
		return cfg, err
	}
	taskMemory, err := sizeFlag(c, "task-memory", 1<<20, 4<<30, "from 1MiB to 4GiB")
	if err != nil {
		return cfg, err
	}
	cfg.Workers.Memory = cmp.Or(taskMemory, 2<<30) + sandbox.WorkerOverhead
	if cfg.SaveEvery, err = durationFlag(c, "snapshot-every", time.Second, time.Hour); err != nil {
		return cfg, err
	}
	if err = localnode.SetDevices(c.Context, &cfg, c.String("device"), c.String("owner")); err == nil {
		err = localnode.ReadCluster(c, &cfg)
	}
	return cfg, err
}

func readBackupFlags(c *cli.Context, cfg *node.Config) (err error) {
	if cfg.BackupEvery, err = durationFlag(c, "backup-every", time.Second, 30*24*time.Hour); err != nil {
		return err
	}
	if c.String("backup") != "" {
		cfg.Backups, err = filepath.Abs(c.String("backup"))
	} else if c.IsSet("backup") || c.IsSet("backup-every") {
		err = term.Usage("meshctl node run --keeper --backup DIR", "node run: scheduled backups need a directory")
	}
	return err
}

// Below minRaftTimeout, scheduling delays alone cause elections. Above maxRaftTimeout, the loss of a leader stops the
// ledger for half a minute or more.
const (
	minRaftTimeout = 100 * time.Millisecond
	maxRaftTimeout = 10 * time.Second
)

// raftTimeout returns the value of --raft-timeout, or zero for the default.
func raftTimeout(c *cli.Context) (time.Duration, error) {
	return durationFlag(c, "raft-timeout", minRaftTimeout, maxRaftTimeout)
}

// sizeFlag parses a size flag of "node run", and returns zero if it is empty. A size outside least and most is an
// error, in which the text bounds describes the range.
func sizeFlag(c *cli.Context, name string, least, most uint64, bounds string) (uint64, error) {
	if c.String(name) == "" {
		return 0, nil
	}
	n, err := humanize.ParseSize(c.String(name))
	if err != nil {
		return 0, term.Usage("", "node run: --%s: %v", name, err)
	}
	if n < least || n > most {
		return 0, term.Usage("", "node run: --%s: %q: expected a size %s", name, c.String(name), bounds)
	}
	return n, nil
}

// durationFlag returns the value of a flag of node run, or zero if it is not set.
func durationFlag(c *cli.Context, name string, least, most time.Duration) (time.Duration, error) {
	if !c.IsSet(name) {
		return 0, nil
	}
	d, err := humanize.ParseDuration(c.String(name))
	if err != nil {
		return 0, term.Usage("", "node run: --%s: %v", name, err)
	}
	if d < least || d > most {
		return 0, term.Usage("", "node run: --%s: %q: expected a duration from %v to %v, such as 2s",
			name, c.String(name), least, most)
	}
	return d, nil
}

func checkDevice(name string) error {
	kind, which, _ := strings.Cut(name, ":")
	_, err := strconv.ParseUint(which, 10, 16)
	indexed := (kind == "cuda" || kind == "opencl") && err == nil
	if name != "auto" && name != "cpu" && (kind != "sim" || which == "") && !indexed {
		return term.Usage("meshctl doctor", "--device: invalid device %q: use auto, cpu, cuda:N, opencl:N or sim:MODEL",
			name)
	}
	return nil
}
