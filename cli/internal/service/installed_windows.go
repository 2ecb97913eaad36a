package service

import (
	"errors"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
)

// readDefinition returns the installed service's command line and environment from the registry.
func (Service) readDefinition() (command, env []string, err error) {
	key, err := registry.OpenKey(registry.LOCAL_MACHINE, `SYSTEM\CurrentControlSet\Services\`+Name, registry.READ)
	if err != nil {
		return nil, nil, err
	}
	defer key.Close()
	line, _, err := key.GetStringValue("ImagePath")
	if err != nil {
		return nil, nil, err
	}
	env, _, err = key.GetStringsValue("Environment")
	if err != nil && !errors.Is(err, registry.ErrNotExist) {
		return nil, nil, err
	}
	command, err = windows.DecomposeCommandLine(line)
	return command, env, err
}
