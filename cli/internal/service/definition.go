package service

import (
	"fmt"
	"html"
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

// Definition returns the service definition for this platform's service manager.
func (s Service) Definition() string {
	switch runtime.GOOS {
	case "darwin":
		return s.plist()
	case "windows":
		return `"` + strings.Join(append([]string{s.Program}, s.Args...), `" "`) + "\"\n"
	}
	return s.Unit()
}

// File returns the path of the service definition, or "" on Windows, which has no such file.
func (s Service) File() string {
	switch runtime.GOOS {
	case "darwin":
		return s.pathFor("/Library/LaunchDaemons", "Library/LaunchAgents", Name+".plist")
	case "windows":
		return ""
	}
	return s.pathFor("/etc/systemd/system", ".config/systemd/user", Name+".service")
}

// Logs returns the command or file that shows the node's log.
func (s Service) Logs() string {
	switch {
	case runtime.GOOS == "darwin":
		return s.logFile()
	case runtime.GOOS == "windows":
		return "Get-WinEvent -ProviderName " + Name
	case s.System:
		return "journalctl -u " + Name
	}
	return "journalctl --user -u " + Name
}

func (s Service) logFile() string { return s.pathFor("/Library/Logs", "Library/Logs", Name+".log") }

func (s Service) pathFor(system, user, name string) string {
	if s.System {
		return filepath.Join(system, name)
	}
	home, _ := os.UserHomeDir() // If there is no home directory, the service library reports the error.
	return filepath.Join(home, user, name)
}

func (s Service) variables() map[string]string {
	all := map[string]string{}
	for _, e := range s.Env {
		name, value, _ := strings.Cut(e, "=")
		all[name] = value
	}
	return all
}

const unit = `[Unit]
Description=%s
%sStartLimitIntervalSec=0

[Service]
ExecStart=%s
%sRestart=on-failure
RestartSec=%.0f
# Exit status 130 means that the node was stopped during startup, which is not a failure.
SuccessExitStatus=130
# Signal only the main process, so that its workers can finish their tasks.
KillMode=mixed
TimeoutStopSec=%.0f
# Keep the node running when a worker runs out of memory.
OOMPolicy=continue
SyslogIdentifier=idlemesh
# Workers confine themselves. NoNewPrivileges and PrivateDevices here would hide the
# GPUs, and MemoryDenyWriteExecute would stop the Wasm compiler.

[Install]
WantedBy=%s
`

// Unit returns the systemd unit.
func (s Service) Unit() string {
	command := quote(s.Program)
	for _, a := range s.Args {
		command += " " + quote(strings.ReplaceAll(a, "$", "$$"))
	}
	order, settings, target := "", "", "default.target"
	if s.System {
		order = "Wants=network-online.target\nAfter=network-online.target nvidia-persistenced.service\n"
		settings, target = "User="+strings.ReplaceAll(s.Account, "%", "%%")+"\n", "multi-user.target"
	}
	if s.System && s.Yields { // Priorities count only within a cgroup, and the desktop is in another top-level one.
		settings += "Slice=-.slice\nCPUWeight=5\n"
	}
	for _, e := range s.Env {
		settings += "Environment=" + quote(e) + "\n"
	}
	return fmt.Sprintf(unit, description, order, command, settings, restartWait.Seconds(),
		(s.Drain + shutdownTime).Seconds(), target)
}

// quote escapes text as one word of a systemd unit. Braces are escaped too, because the service library treats the
// unit as a Go template.
func quote(text string) string {
	var b strings.Builder
	for _, c := range []byte(text) {
		switch {
		case c == '%':
			b.WriteString("%%")
		case c < ' ' || c > '~' || strings.IndexByte(`"'\{;`, c) >= 0:
			fmt.Fprintf(&b, `\x%02x`, c)
		default:
			b.WriteByte(c)
		}
	}
	if text == "" || strings.ContainsAny(b.String(), ` \`) {
		return `"` + b.String() + `"`
	}
	return b.String()
}

const plist = `<?xml version="1.0" encoding="UTF-8"?>
<plist version="1.0">
<dict>
	<key>Label</key>%s
	<key>ProgramArguments</key><array>%s</array>
	<key>EnvironmentVariables</key><dict>%s</dict>
	<key>RunAtLoad</key><true/>
	<key>KeepAlive</key><dict><key>SuccessfulExit</key><false/></dict>
	<key>ThrottleInterval</key><integer>%.0f</integer>
	<key>ExitTimeOut</key><integer>%.0f</integer>
	<key>StandardErrorPath</key>%s
%s</dict>
</plist>
`

// plist returns the launchd property list.
func (s Service) plist() string {
	command, env, account := element("string", s.Program), "", ""
	for _, a := range s.Args {
		command += element("string", a)
	}
	for _, e := range s.Env {
		name, value, _ := strings.Cut(e, "=")
		env += element("key", name) + element("string", value)
	}
	if s.System {
		account = "\t<key>UserName</key>" + element("string", s.Account) + "\n"
	}
	return fmt.Sprintf(plist, element("string", Name), command, env, restartWait.Seconds(),
		(s.Drain + shutdownTime).Seconds(),
		element("string", s.logFile()), account)
}

func element(tag, text string) string {
	return "<" + tag + ">" + strings.NewReplacer("{", "&#123;", "\r",
		"&#13;").Replace(html.EscapeString(text)) + "</" + tag + ">"
}
