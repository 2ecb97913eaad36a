package provider

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/provider/policy"
)

// restorePause starts the provider paused if the owner had paused it before the last restart.
func (p *Provider) restorePause() {
	info, err := os.Stat(p.cfg.PauseFile)
	if err != nil {
		return
	}
	p.owner.command = policy.Pause
	p.cfg.Log.Warn("the node is still paused by its owner, and takes no tasks until you run: meshctl node resume",
		"since", info.ModTime().Format(time.DateTime))
}

// setCommand applies the owner's pause, drain or resume, and then records it in Config.PauseFile for the next start.
// The command takes effect even if recording fails. A drain is not recorded, because every orderly shutdown drains.
func (p *Provider) setCommand(command policy.OwnerCommand) error {
	p.commandMu.Lock()
	defer p.commandMu.Unlock()
	p.mu.Lock()
	p.owner.command = command
	p.mu.Unlock()
	p.reconcile()
	switch {
	case p.cfg.PauseFile == "" || command == policy.Drain:
		return nil
	case command == policy.Pause:
		return atomicfile.WriteFile(p.cfg.PauseFile, nil)
	}
	if err := os.Remove(p.cfg.PauseFile); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
