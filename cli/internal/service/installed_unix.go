//go:build unix

package service

import (
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"strings"
)

func (s Service) readDefinition() (command, env []string, err error) {
	text, err := os.ReadFile(s.File())
	if err != nil {
		return nil, nil, err
	}
	if runtime.GOOS == "darwin" {
		return parsePlist(text)
	}
	return parseUnit(string(text))
}

var unitWord = regexp.MustCompile(`(?:"[^"]*"|\S)+`)

// parseUnit returns the command and the environment of a unit. It rejects syntax that Unit does not write, such as
// variables and specifiers, whose meaning would change if they were written back.
func parseUnit(text string) (command, env []string, err error) {
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(line, "=")
		key = strings.TrimSpace(key)
		if key != "ExecStart" && key != "Environment" {
			continue
		}
		for _, raw := range unitWord.FindAllString(value, -1) {
			word, ok := unquote(raw)
			switch {
			case !ok:
				return nil, nil, fmt.Errorf("unsupported syntax in %s", key)
			case key == "Environment":
				env = append(env, word)
			case len(command) == 0:
				command = append(command, word)
			case strings.Contains(strings.ReplaceAll(word, "$$", ""), "$"):
				return nil, nil, errors.New("unsupported variable in ExecStart")
			default:
				command = append(command, strings.ReplaceAll(word, "$$", "$"))
			}
		}
	}
	return command, env, nil
}

// unquote is the inverse of quote.
func unquote(raw string) (word string, ok bool) {
	raw = strings.Trim(raw, `"`)
	word, err := strconv.Unquote(`"` + strings.ReplaceAll(raw, "%%", "%") + `"`)
	return word, err == nil && strings.Trim(quote(word), `"`) == raw
}

// parsePlist returns the command and the environment of a launchd property list.
func parsePlist(text []byte) (command, env []string, err error) {
	var list struct {
		Dict struct {
			Items []struct {
				Text    string   `xml:",chardata"`
				Keys    []string `xml:"key"`
				Strings []string `xml:"string"`
			} `xml:",any"`
		} `xml:"dict"`
	}
	if err := xml.Unmarshal(text, &list); err != nil {
		return nil, nil, err
	}
	for items := list.Dict.Items; len(items) >= 2; items = items[2:] {
		key, value := items[0].Text, items[1]
		switch key {
		case "ProgramArguments":
			command = value.Strings
		case "EnvironmentVariables":
			if len(value.Keys) != len(value.Strings) {
				return nil, nil, errors.New("an environment variable is not a string")
			}
			for i, name := range value.Keys {
				env = append(env, name+"="+value.Strings[i])
			}
		}
	}
	return command, env, nil
}
