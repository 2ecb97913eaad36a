package localnode

import (
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"idlemesh/ledger/record"
)

// foregroundDir has an empty file for each local job that was submitted without --detach, until a command has seen its
// end. The file exists from the job's start, so that it also covers a command that is killed.
func foregroundDir(home string) string { return EmbeddedBase(home) + ".foreground" }

// MarkForeground marks a job of single-node mode as attached to its command. If that command is killed, the node of a
// later command does not continue the job until some command waits for it.
func MarkForeground(c *cli.Context, job record.Ref) error {
	home, err := Home(c)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(foregroundDir(home), 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(foregroundDir(home), job.String()), nil, 0o600)
}

// ClearForeground removes the mark of a job that has ended. A mark that stays has no effect, so errors are ignored.
func ClearForeground(c *cli.Context, job record.Ref) {
	if home, err := Home(c); err == nil {
		_ = os.Remove(filepath.Join(foregroundDir(home), job.String()))
	}
}

func foregroundJobs(home string) (jobs []record.Ref) {
	entries, _ := os.ReadDir(foregroundDir(home)) // A new home has no such directory.
	for _, e := range entries {
		if job, err := record.ParseRef(e.Name()); err == nil {
			jobs = append(jobs, job)
		}
	}
	return jobs
}

// HostsNode reports whether this process runs the single node, whose tasks then stop when it exits.
func HostsNode(c *cli.Context) bool {
	home, err := Home(c)
	if err != nil {
		return false
	}
	h, ok := FindHolder(EmbeddedBase(home))
	return ok && h.PID == os.Getpid()
}
